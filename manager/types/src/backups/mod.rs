//! The words of backups: where a repository is, what a spec asks for, where a restore stops, and what nodes report.

mod location;
mod moment;
mod note;
mod policy;
mod recovery_key;

pub use location::{AccessKey, Credentials, Location, Place};
pub use moment::Moment;
pub use note::{BackupNote, OlderBackup};
pub use policy::{BackupRule, BackupSchedule, DrillSchedule, RecoveryWindow};
pub use recovery_key::RecoveryKey;

use crate::{BackupId, Bytes, ClusterId, Epoch, Lsn};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Repositories of one cluster. Each takes a replication slot on every member.
pub const REPOSITORIES_MAX: usize = 4;

/// The slot that keeps WAL for a repository has this name, followed by the repository's id.
pub const SLOT_PREFIX: &str = "pgstead_repository_";

/// Where a restore stops.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Target {
    /// At the end of the WAL in the repository.
    Latest,
    /// After the last commit up to this time.
    Time(Moment),
    /// After the last WAL record that ends at or before this position.
    Position(Lsn),
    /// After the commit of this transaction.
    Transaction(u64),
    /// Before the commit of this transaction.
    BeforeTransaction(u64),
    /// At the newest restore point of this name.
    Named(String),
    /// At the end of this backup.
    Backup(BackupId),
}

/// Every moment between these two can be restored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Restorable {
    pub from: Moment,
    pub until: Moment,
}

impl fmt::Display for Restorable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from {} to {}", self.from, self.until)
    }
}

/// What a node knows of backups.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct BackupsSeen {
    /// Of the clusters that it leads.
    pub archives: Vec<ArchiveSeen>,
    /// Restores that will never serve, by the new cluster.
    pub ended: BTreeMap<ClusterId, RestoreEnd>,
    /// Restores that wait for the controller to record a note, by the new cluster.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub notes: BTreeMap<ClusterId, BackupNote>,
}

impl BackupsSeen {
    pub fn is_empty(&self) -> bool {
        self.archives.is_empty() && self.ended.is_empty() && self.notes.is_empty()
    }
}

/// One cluster in one repository, as the leader's node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ArchiveSeen {
    pub cluster: ClusterId,
    pub epoch: Epoch,
    pub repository: String,
    /// Time since the repository last had all WAL, or since this leader began to send.
    pub wal_age_ms: u64,
    /// The newest range. Its beginning is from a listing that may be an hour old.
    pub restorable: Option<Restorable>,
    pub last_backup: Option<Moment>,
}

/// How a drill has ended, or a restore that cannot succeed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestoreEnd {
    /// Time until the WAL was replayed, without the checks.
    pub took_ms: u64,
    pub failure: Option<String>,
}

/// How far a backup, a restore or a verification is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Done {
    pub bytes: Bytes,
    pub total: Bytes,
    pub elapsed_ms: u64,
}

impl Done {
    pub fn percent(&self) -> u8 {
        (self.bytes.0.saturating_mul(100) / self.total.0.max(1)).min(100) as u8
    }
}

impl fmt::Display for Done {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rate = self.bytes.0.saturating_mul(1000) / self.elapsed_ms.max(1);
        match self.total.0.saturating_sub(self.bytes.0).checked_div(rate) {
            Some(left) => write!(f, "{} of {}, {}/s, {left} s left", self.bytes, self.total, Bytes(rate)),
            None => f.write_str("preparing"),
        }
    }
}

#[cfg(test)]
mod tests;
