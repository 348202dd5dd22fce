//! Requests that maintain a repository: its access key, its key object and its space. `backups` has those that fill and read it.

use crate::backend_answers::rejected::Rejected;
use crate::schema::ToSchema;
use crate::view::{ArchiveView, JobView, PreviewView, RemovalView, RepairView};
use async_trait::async_trait;
use pgstead_types::backups::{BackupSchedule, Credentials, Location, RecoveryKey, RecoveryWindow};
use pgstead_types::{BackupId, Secret};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A `source` is the name or id of a cluster, which may exist in a repository only.
#[async_trait]
pub trait StoreService {
    async fn preview_repository(&self, name: &str, location: Location) -> Result<PreviewView, Rejected>;
    async fn update_repository(&self, name: &str, change: UpdateRepository) -> Result<(), Rejected>;
    async fn repair_repository(&self, name: &str, key: Option<RecoveryKey>) -> Result<RepairView, Rejected>;
    async fn plan_removal(&self, source: &str, asked: PlanRemoval) -> Result<Vec<RemovalView>, Rejected>;
    /// Begins the job unless that id is known, and waits a second for its end.
    async fn remove_backups(&self, source: String, id: BackupId, asked: RemoveBackups) -> Result<JobView, Rejected>;
    /// Returns the archive that has the backup, with only that backup in it.
    async fn keep_backup(
        &self,
        source: &str,
        repository: Option<&str>,
        id: BackupId,
        how_long: Keep,
    ) -> Result<ArchiveView, Rejected>;
}

/// How long a backup stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    Forever,
    ByPolicy,
}

/// A change of how the hosts reach a repository. An absent field keeps its value.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UpdateRepository {
    /// With `secret_access_key`: as for a new repository.
    pub access_key_id: Option<String>,
    #[schema(value_type = Option<String>)]
    pub secret_access_key: Option<Secret>,
    /// The token of a temporary access key. A new key without one has none.
    #[schema(value_type = Option<String>)]
    pub session_token: Option<Secret>,
    /// Replaces the access key: the absolute path of a file on every host, which has the current key or names a command that prints it.
    pub host_credentials_file: Option<String>,
    /// The only certificates to trust for the store, in PEM format; or `none` for the certificates that the hosts trust.
    pub ca_pem: Option<String>,
    /// Whether the access key cannot delete.
    pub append_only: Option<bool>,
}

impl UpdateRepository {
    pub fn apply_to(self, mut location: Location) -> Result<Location, &'static str> {
        let credentials = credentials(self.access_key_id, self.secret_access_key, self.session_token)?;
        if credentials.is_some() || self.host_credentials_file.is_some() {
            (location.credentials, location.host_credentials_file) = (credentials, self.host_credentials_file);
        }
        location.ca_pem = self.ca_pem.or(location.ca_pem).filter(|pem| pem != "none");
        location.append_only = self.append_only.unwrap_or(location.append_only);
        location.place()?;
        Ok(location)
    }
}

pub(crate) fn credentials(
    id: Option<String>,
    secret: Option<Secret>,
    session_token: Option<Secret>,
) -> Result<Option<Credentials>, &'static str> {
    match (id, secret) {
        (Some(access_key_id), Some(secret_access_key)) => {
            Ok(Some(Credentials { access_key_id, secret_access_key, session_token }))
        }
        (None, None) if session_token.is_none() => Ok(None),
        _ => Err("the access key is incomplete; expected both access_key_id and secret_access_key"),
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RepairRepository {
    /// It is checked against the repository, and not stored. It is required if version 0.2.0 has added the repository.
    #[schema(value_type = Option<String>)]
    pub recovery_key: Option<Secret>,
}

/// Asks what a removal would delete. Give either `backup_ids` or `expired`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanRemoval {
    /// Only this repository is searched.
    pub repository: Option<String>,
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    pub backup_ids: BTreeSet<BackupId>,
    /// All backups and WAL that the cluster's policy does not keep.
    #[serde(default)]
    pub expired: bool,
    /// For `expired`: a schedule to try in place of the cluster's.
    #[schema(value_type = Option<String>)]
    pub backups: Option<BackupSchedule>,
    /// For `expired`: a recovery window to try in place of the cluster's.
    #[schema(value_type = Option<String>)]
    pub recovery_window: Option<RecoveryWindow>,
}

/// Backups to delete at once. Give either `backup_ids` or `expired`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveBackups {
    /// Generated if absent. Repeat the request with the id from the response to follow the same removal.
    #[schema(value_type = Option<String>, format = "uuid")]
    pub id: Option<BackupId>,
    /// Required if the selection is in several repositories.
    pub repository: Option<String>,
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    pub backup_ids: BTreeSet<BackupId>,
    /// All backups and WAL that the cluster's policy does not keep.
    #[serde(default)]
    pub expired: bool,
    /// Allows the removal of the last good backup, or of the last one that reaches the newest state.
    #[serde(default)]
    pub including_last: bool,
}
