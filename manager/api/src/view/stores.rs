//! The API's results for the maintenance of a repository: previews, repairs and removals.

use super::backups::RangeView;
use crate::schema::ToSchema;
use pgstead_types::{BackupId, ClusterId};
use serde::{Deserialize, Serialize};

/// What a place holds before a repository is added there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PreviewView {
    /// If false, adding creates a new, empty repository.
    pub exists: bool,
    pub encrypted: bool,
    /// The number of clusters that it holds.
    pub clusters: usize,
    /// The deployment already has it under this name, and marks it as append-only.
    pub append_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RepairView {
    /// The objects that were missing or damaged, and are now right.
    pub written: Vec<String>,
    /// Nothing was left to compare the given recovery key with. From now on it is the one that opens the repository.
    pub has_new_recovery_key: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemovedBackupView {
    #[schema(value_type = String, format = "uuid")]
    pub id: BackupId,
    pub finished_at: String,
}

/// What a removal deletes in one repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemovalView {
    pub repository: String,
    #[schema(value_type = String, format = "uuid")]
    pub cluster: ClusterId,
    /// Oldest first.
    pub backups: Vec<RemovedBackupView>,
    /// Total size of the backups and the WAL that are deleted.
    pub freed_bytes: u64,
    /// The times that can be restored afterwards, oldest first.
    pub restorable: Vec<RangeView>,
    /// No good backup would be left, or none that reaches the newest state.
    pub takes_last: bool,
}
