//! Repositories, backups and restores as programs get them. No view has a key or a credential.

use super::world::cluster_ref;
use super::{AcceptedView, ClusterRef, World};
use crate::schema::ToSchema;
use pgstead_types::backups::Restorable;
use pgstead_types::record::{ClusterRecord, Record, RepositoryRecord, Restored};
use pgstead_types::{BackupId, ClusterId, RepositoryId, SnapshotId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RepositoryView {
    #[schema(value_type = String, format = "uuid")]
    pub id: RepositoryId,
    pub name: String,
    pub url: String,
    pub endpoint: Option<String>,
    pub encrypted: bool,
    /// The hosts cannot delete from it.
    pub append_only: bool,
    /// The clusters that back up to it.
    pub used_by: Vec<ClusterRef>,
    /// The clusters that it holds, once for each name that they have had. `null` in lists.
    pub holds: Option<Vec<ClusterRef>>,
    /// The same clusters, once each and oldest first, with the times that can be restored. `null` in lists.
    #[serde(default)]
    pub clusters: Option<Vec<HeldClusterView>>,
}

/// A cluster in a repository. It may be gone, or belong to another deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HeldClusterView {
    #[schema(value_type = String, format = "uuid")]
    pub id: ClusterId,
    /// Its present or last name; `null` if that is not known.
    pub name: Option<String>,
    /// Every name that it has had.
    pub names: Vec<String>,
    /// Oldest first.
    pub restorable: Vec<RangeView>,
    /// Total size of backups and WAL.
    pub stored_bytes: u64,
    /// Why its backups cannot be listed now.
    pub failure: Option<String>,
}

impl RepositoryView {
    pub(crate) fn new(record: &Record, held: &RepositoryRecord) -> Self {
        let users = record.clusters.values().filter(|cluster| cluster.spec.repositories.contains(&held.name));
        Self {
            id: held.id,
            name: held.name.clone(),
            url: held.location.url.clone(),
            endpoint: held.location.endpoint.clone(),
            encrypted: held.encrypted,
            append_only: held.location.append_only,
            used_by: users.map(cluster_ref).collect(),
            holds: None,
            clusters: None,
        }
    }
}

/// Whether a node can use a repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReachView {
    pub node: String,
    pub failure: Option<String>,
}

/// A time range in which any point can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RangeView {
    #[schema(format = DateTime)]
    pub from: String,
    pub until: String,
}

impl From<Restorable> for RangeView {
    fn from(range: Restorable) -> Self {
        Self { from: range.from.to_string(), until: range.until.to_string() }
    }
}

/// A cluster's backups and WAL in one repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArchiveView {
    pub repository: String,
    /// Why the repository cannot be read now. If set, the other fields are empty.
    pub failure: Option<String>,
    /// Oldest first.
    pub restorable: Vec<RangeView>,
    /// Oldest first.
    pub backups: Vec<BackupView>,
    /// Whether WAL is missing within the recovery window.
    pub has_gap: bool,
    /// Objects that are known to be damaged.
    pub damaged: Vec<String>,
    pub verified_at: Option<String>,
    /// Total size of backups and WAL.
    pub stored_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupView {
    #[schema(value_type = String, format = "uuid")]
    pub id: BackupId,
    pub finished_at: String,
    pub took_ms: u64,
    /// The member that was read: its name, or its id if it is gone.
    pub member: String,
    /// Size of the database's files.
    pub size_bytes: u64,
    /// The part of those files that was read.
    pub read_bytes: u64,
    /// What this backup has added to the repository.
    pub written_bytes: u64,
    /// Why it cannot be restored.
    pub flaw: Option<String>,
    /// Retention never deletes it.
    #[serde(default)]
    pub kept: bool,
}

/// One backup, with the specs that its repository has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupDetailView {
    #[schema(value_type = String, format = "uuid")]
    pub cluster: ClusterId,
    pub repository: String,
    pub backup: BackupView,
    pub postgres_major: u16,
    pub timeline: u32,
    /// A restore needs the WAL between these two positions.
    pub start_position: String,
    pub end_position: String,
    /// The cluster's spec when the backup was taken.
    #[schema(value_type = Object)]
    pub spec: serde_json::Value,
    /// The cluster's present or last spec. A restore begins with this one.
    #[schema(value_type = Object)]
    pub newest_spec: serde_json::Value,
}

/// A backup or a verification. A failed job is returned as a problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobView {
    #[schema(value_type = String, format = "uuid")]
    pub id: BackupId,
    /// Human-readable progress: bytes, rate and time left, or what the job is waiting for.
    pub progress: String,
    /// The repository's contents after the job; `null` while it runs.
    pub result: Option<ArchiveView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestorePointView {
    pub name: String,
    pub position: String,
}

/// The data that a restored cluster begins with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoredView {
    pub source: ClusterRef,
    pub repository: String,
    #[schema(value_type = String, format = "uuid")]
    pub backup: BackupId,
    /// The restore begins with this snapshot on its first node, and fetches the backup only if the snapshot is unusable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "uuid")]
    pub snapshot: Option<SnapshotId>,
    /// The point in time that the data reflects.
    pub moment: String,
    /// Replay ends here.
    pub position: String,
    pub size_bytes: u64,
    pub wal_bytes: u64,
}

impl From<&Restored> for RestoredView {
    fn from(from: &Restored) -> Self {
        Self {
            source: ClusterRef { id: from.cluster, name: from.name.clone() },
            repository: from.repository.clone(),
            backup: from.backup,
            snapshot: from.snapshot.map(|seed| seed.snapshot),
            moment: from.moment.to_string(),
            position: from.stop.lsn.to_string(),
            size_bytes: from.size.0,
            wal_bytes: from.wal.0,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoreView {
    pub plan: RestoredView,
    /// The nodes of the new members. The first one reads the repository.
    pub nodes: Vec<String>,
    /// `null` after a dry run.
    pub accepted: Option<AcceptedView>,
    /// The Postgres settings of the new cluster, with those that follow from its memory.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// The parts of the source's spec that the new cluster does not take over, such as `snapshots = "every 6h keep 7d"`.
    #[serde(default)]
    pub left_out: Vec<String>,
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// How well one repository protects a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProtectionView {
    pub repository: String,
    /// The newest range.
    pub restorable: Option<RangeView>,
    /// Time since the repository last had all WAL; `null` while no leader reports.
    pub wal_age_ms: Option<u64>,
    /// When a drill last succeeded, and how long its restore took.
    pub proven_at: Option<String>,
    pub restore_took_ms: Option<u64>,
    /// The hosts cannot delete from the repository.
    pub append_only: bool,
}

pub(super) fn protection(world: &World<'_>, cluster: &ClusterRecord) -> Vec<ProtectionView> {
    let of = |name: &String| {
        let all = world.observed.map_or(&[][..], |observed| &observed.archives);
        let from = all.partition_point(|seen| seen.cluster < cluster.id);
        let mut reported = all[from..].iter().take_while(|seen| seen.cluster == cluster.id);
        let seen = reported.find(|seen| seen.repository == *name);
        let proven = world.record.drilled(cluster.id, name).and_then(|drilled| drilled.proven);
        ProtectionView {
            repository: name.clone(),
            restorable: seen.and_then(|seen| seen.restorable).map(RangeView::from),
            wal_age_ms: seen.map(|seen| seen.wal_age_ms),
            proven_at: proven.map(|proven| proven.at.to_string()),
            restore_took_ms: proven.map(|proven| proven.took_ms),
            append_only: world.record.repository(name).is_ok_and(|held| held.location.append_only),
        }
    };
    cluster.spec.repositories.iter().map(of).collect()
}
