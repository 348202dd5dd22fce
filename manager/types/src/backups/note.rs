//! Facts about a restore or a deletion that the operator must be told. Each becomes an event.

use super::Moment;
use crate::codes::EventKind;
use crate::{BackupId, Bytes, SnapshotId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A fact about a restore or a deletion. Do not reword its `Display` texts: they are stored in the record as events.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupNote {
    /// The backup chosen for a restore is unusable. The restore reaches the same WAL position from an older backup.
    OlderBackup { why: String, older: OlderBackup },
    /// The restore was to begin with this snapshot, and fetches its backup instead.
    SnapshotUnusable { snapshot: SnapshotId },
    /// The restored data has `count` prepared transactions. `names` lists only the first few.
    PreparedTransactions { count: usize, names: Vec<String> },
    /// A cluster was deleted although this repository may lack commits. `until` is its last known restorable time.
    NotBackedUp { repository: String, until: Option<Moment> },
}

/// An older backup from which a restore can start if the backup chosen for it is unusable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OlderBackup {
    pub backup: BackupId,
    /// The size of the backup's files. The field `wal` is the amount of WAL between that backup and the restore target.
    pub size: Bytes,
    pub wal: Bytes,
}

impl BackupNote {
    /// The `kind` of the event that tells the operator this fact about a restore or a deletion.
    pub fn kind(&self) -> EventKind {
        match self {
            Self::OlderBackup { .. } | Self::SnapshotUnusable { .. } => EventKind::RestoreFromOlderBackup,
            Self::PreparedTransactions { .. } => EventKind::RestoredPreparedTransactions,
            Self::NotBackedUp { .. } => EventKind::DeletedWithIncompleteBackup,
        }
    }
}

impl fmt::Display for BackupNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OlderBackup { why, older } => write!(
                f,
                "{why}; the restore uses the older backup {} and {} of WAL instead, and reaches the same point",
                older.backup, older.wal
            ),
            Self::SnapshotUnusable { snapshot } => write!(
                f,
                "snapshot {snapshot} cannot be used, and the node's log says why; the restore uses the backup instead, and reaches \
                 the same point"
            ),
            Self::PreparedTransactions { count, names } => write!(
                f,
                "the restored data has prepared transactions ({count}: {}); they hold locks and hold back vacuum \
                 until you run COMMIT PREPARED or ROLLBACK PREPARED",
                names.join(", ")
            ),
            Self::NotBackedUp { repository, until: Some(until) } => write!(
                f,
                "repository {repository} is known to reach only to {until}; a restore from it may lack later commits"
            ),
            Self::NotBackedUp { repository, until: None } => {
                write!(f, "repository {repository} is not known to have a complete backup with the last commits")
            }
        }
    }
}
