//! Requests about repositories, backups and restores, and what the node must provide to answer them.

use crate::backend_answers::rejected::Rejected;
use crate::caller::Caller;
use crate::schema::ToSchema;
use crate::spec_change::SpecChange;
use crate::stores::StoreService;
use crate::view::{ArchiveView, BackupDetailView, ClusterRef, HeldClusterView, JobView, ReachView, RestoreView};
use async_trait::async_trait;
use pgstead_types::backups::{BackupNote, Location, LossFilter, LossId, Losses, RecoveryKey, Target, Wanted};
use pgstead_types::{BackupId, ClusterId, Lsn, MemberId, Secret};
use serde::{Deserialize, Serialize};

/// A `source` is the name or id of a cluster, which may exist in a repository only. Errors and warnings name only
/// clusters whose backups the `caller` sees.
#[async_trait]
pub trait BackupService: StoreService + Send + Sync {
    async fn add_repository(&self, name: String, location: Location, key: Option<RecoveryKey>) -> Result<(), Rejected>;
    async fn remove_repository(&self, name: String) -> Result<(), Rejected>;
    /// Has every node write, read and delete an object.
    async fn check_repository(&self, name: &str) -> Result<Vec<ReachView>, Rejected>;
    async fn clusters_in(&self, repository: &str) -> Result<Vec<ClusterRef>, Rejected>;
    async fn archives(
        &self,
        source: &str,
        repository: Option<&str>,
        caller: &Caller,
    ) -> Result<Vec<ArchiveView>, Rejected>;
    /// Every cluster in a repository, with the times that can be restored.
    async fn held_clusters(&self, repository: &str) -> Result<Vec<HeldClusterView>, Rejected>;
    /// The newest backup if `id` is absent.
    async fn backup(
        &self,
        source: &str,
        repository: Option<&str>,
        id: Option<BackupId>,
    ) -> Result<BackupDetailView, Rejected>;
    /// A verification that needs no leader, followed like [`Self::run_job`]. `None`: no repository holds the source.
    async fn verify_stored(
        &self,
        source: String,
        repository: Option<String>,
        id: BackupId,
    ) -> Result<Option<JobView>, Rejected>;
    /// The newest `limit` transactions that have destroyed data, from all repositories that can be read.
    async fn find_losses(
        &self,
        source: &str,
        repository: Option<&str>,
        filter: LossFilter,
        limit: usize,
    ) -> Result<Losses, Rejected>;
    /// Before a deletion. Returns a note for each repository that may not restore all commits.
    async fn send_last_wal(&self, cluster: ClusterId) -> Vec<BackupNote>;
    /// Adds an event, if every host knows that kind of entry.
    async fn record_note(&self, cluster: ClusterId, note: BackupNote);
    /// Begins the job unless that id is known, and waits a second for its end.
    async fn run_job(
        &self,
        cluster: ClusterId,
        repository: String,
        id: BackupId,
        job: JobAsked,
    ) -> Result<JobView, Rejected>;
    async fn create_restore_point(&self, cluster: ClusterId, name: String) -> Result<Lsn, Rejected>;
    async fn restore(
        &self,
        source: &str,
        target: Option<Target>,
        asked: RestoreBody,
        caller: &Caller,
    ) -> Result<RestoreView, Rejected>;
    /// The answer describes the temporary copy, and has the operation of the recovery.
    async fn recover_tables(
        &self,
        cluster: ClusterId,
        asked: RecoveryAsked,
        caller: &Caller,
    ) -> Result<RestoreView, Rejected>;
}

/// A checked request for a table recovery.
pub struct RecoveryAsked {
    pub wanted: Wanted,
    /// If false, a drop in any database counts, and replaces the database of `wanted`.
    pub names_database: bool,
    pub target: RecoveryTarget,
    pub repository: Option<String>,
    pub dry_run: bool,
}

pub enum RecoveryTarget {
    At(Target),
    /// Just before the newest drop, or before its run.
    BeforeDrop,
    /// The accident itself replaces the database and the objects that are wanted.
    Undo {
        undone: pgstead_types::backups::Undone,
        again: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobAsked {
    Backup { member: Option<MemberId>, full: bool },
    Verify,
}

/// A new or existing repository.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddRepository {
    pub name: String,
    /// An absolute path that every host has mounted, `s3://bucket/prefix`, `gs://bucket/prefix`, or `azure://account/container/prefix`.
    pub url: String,
    /// The URL of a store other than the public cloud's.
    pub endpoint: Option<String>,
    /// Only for S3; `us-east-1` if absent.
    pub region: Option<String>,
    /// For Azure, the storage account. For Google, the address of the service account.
    pub access_key_id: Option<String>,
    /// For Azure, the account's key or a SAS token. For Google, the text of the service account's key file.
    #[schema(value_type = Option<String>)]
    pub secret_access_key: Option<Secret>,
    /// The key printed by `pgstead repository new-key`, or `none` for an unencrypted repository. It is not stored.
    #[schema(value_type = String)]
    pub recovery_key: Secret,
    /// The access key cannot delete, so the hosts leave retention to `pgstead backup expire`.
    #[serde(default)]
    pub append_only: bool,
    /// The token of a temporary access key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub session_token: Option<Secret>,
    /// Replaces the access key: the absolute path of a file on every host, which has the current key or names a command that prints it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_credentials_file: Option<String>,
    /// Requests name the bucket in the host name, and not in the path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub virtual_hosted: bool,
    /// The only certificates to trust for the store, in PEM format: CAs, or the store's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_pem: Option<String>,
}

/// A backup to be taken.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TakeBackup {
    /// Generated if absent. Repeat the request with the id from the response to follow the same backup.
    #[schema(value_type = Option<String>, format = "uuid")]
    pub id: Option<BackupId>,
    /// One of the cluster's repositories; the first if absent.
    pub repository: Option<String>,
    /// The member to read from; a standby if absent.
    pub member: Option<String>,
    /// Stores every page, even those that the repository already has.
    #[serde(default)]
    pub full: bool,
}

/// A verification to be run.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyBackups {
    /// Generated if absent. Repeat the request with the id from the response to follow the same verification.
    #[schema(value_type = Option<String>, format = "uuid")]
    pub id: Option<BackupId>,
    /// One of the cluster's repositories; the first if absent.
    pub repository: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRestorePoint {
    pub name: String,
}

/// How the restored data is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RestorePurpose {
    /// It serves beside its source.
    #[default]
    NewCluster,
    /// It takes the name and the connection strings of its source, which is kept aside.
    InPlace,
    /// It is checked and deleted.
    Drill,
    /// It becomes a standby cluster, which keeps fetching WAL from the repository. It takes no target.
    Standby,
}

/// A restore, with at most one target. The default target is the newest state, or a random time for a drill.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreBody {
    #[serde(default)]
    pub purpose: RestorePurpose,
    /// The name of the new cluster; an unused name is chosen if absent.
    pub name: Option<String>,
    /// For `new_cluster`: the number of members, 1 if absent.
    pub members: Option<u8>,
    /// For `new_cluster`: roles other than the owner keep the passwords that they have in the backup.
    #[serde(default)]
    pub keep_passwords: bool,
    /// For `in_place`: the name under which the current cluster is kept; an unused name is chosen if absent.
    pub keep_as: Option<String>,
    /// For `drill`: one query of up to 64 KiB, run as the cluster's owner. It must return a row, and every value must be true.
    pub sql: Option<String>,
    /// For `standby`: only commits that are at least this many seconds old are fetched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_s: Option<u64>,
    /// Only this repository is searched.
    pub repository: Option<String>,
    /// Target: a time with an offset, such as `2026-12-15 14:03:20+01`.
    pub at: Option<String>,
    /// Target: a WAL position, such as `16/B374D848`.
    #[schema(value_type = Option<String>)]
    pub position: Option<Lsn>,
    /// Target: just after the commit of this transaction.
    pub transaction: Option<u64>,
    /// Target: just before the commit of this transaction.
    pub before_transaction: Option<u64>,
    /// Target: just before this loss, by the id from a search, such as `2-3A0F5C8`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub before: Option<LossId>,
    /// Target: the newest restore point of this name.
    pub named: Option<String>,
    /// Target: the end of this backup.
    #[schema(value_type = Option<String>, format = "uuid")]
    pub backup: Option<BackupId>,
    /// Starts from this backup instead of the newest one before the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "uuid")]
    pub from_backup: Option<BackupId>,
    /// For `new_cluster`: changes to the spec that the cluster takes over from its source. A `drill` uses only `settings`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spec: Option<SpecChange>,
    /// Plans the restore, and changes nothing.
    #[serde(default)]
    pub dry_run: bool,
}

impl RestoreBody {
    pub fn target(&self) -> Result<Option<Target>, String> {
        let targets = [
            self.at.as_deref().map(str::parse).transpose()?.map(Target::Time),
            self.position.map(Target::Position),
            self.transaction.map(Target::Transaction),
            self.before_transaction.map(Target::BeforeTransaction),
            self.before.map(Target::BeforeLoss),
            self.named.clone().map(Target::Named),
            self.backup.map(Target::Backup),
        ];
        let mut named = targets.into_iter().flatten();
        match (named.next(), named.next()) {
            (target, None) => Ok(target),
            _ => Err("the restore has several targets; expected one of at, position, transaction, before_transaction, before, named and backup".into()),
        }
    }
}
