//! Shared types for backups: repository locations, schedules, restore targets, and the state that nodes report.

mod accident;
mod credentials;
mod location;
mod loss;
mod moment;
mod note;
mod policy;
mod recovery_key;
mod table_recovery;

pub use accident::{Accident, AccidentStep, RowVersion, STANDBY_LIMITS_FILE, Tuples, Undone};
pub use credentials::Credentials;
pub use location::{AccessKey, Location, Place, Service};
pub use loss::{Loss, LossFilter, LossId, LossKind, LossRun, Losses, LostObject, MANY_ROWS, NeededTables, ROWS_LEAST};
pub use moment::{Moment, Restorable};
pub use note::{BackupNote, OlderBackup};
pub use policy::{BackupRule, BackupSchedule, DrillSchedule, RecoveryWindow};
pub use recovery_key::RecoveryKey;
pub use table_recovery::{
    LeftOut, Objects, RecoveryReport, Rename, Returned, RowChange, RowSample, TableName, TableRows, Wanted,
};

use crate::{BackupId, Bytes, ClusterId, Epoch, Lsn};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The most repositories that one cluster may use. Each takes a replication slot on every member.
pub const REPOSITORIES_MAX: usize = 4;

/// The slot that keeps WAL for a repository has this name, followed by the repository's id.
pub const SLOT_PREFIX: &str = "pgstead_repository_";

/// Where a restore stops.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Target {
    /// Replays all WAL in the repository.
    Latest,
    /// Stops after the last commit up to this time.
    Time(Moment),
    /// The restore stops after the last WAL record that ends at or before this LSN.
    Position(Lsn),
    /// The restore stops after the commit of the transaction with this id.
    Transaction(u64),
    /// The restore stops before the commit of the transaction with this id.
    BeforeTransaction(u64),
    /// The restore stops just before this loss, which a search has listed.
    BeforeLoss(LossId),
    /// The restore stops at the newest restore point of this name.
    Named(String),
    /// The restore stops at the end of this base backup.
    Backup(BackupId),
}

/// The state of backups and restores that a node reports to the controller.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct BackupsSeen {
    /// The archives of the clusters whose leader runs on this node.
    pub archives: Vec<ArchiveSeen>,
    /// Finished restore drills and failed restores, by the id of the cluster that was created for them.
    pub ended: BTreeMap<ClusterId, RestoreEnd>,
    /// Facts about running restores, by the id of the new cluster. Each restore waits until the controller has recorded its fact as an
    /// event.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub notes: BTreeMap<ClusterId, BackupNote>,
    /// The results of base backups that have no event yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backups_ended: Vec<BackupEnd>,
}

impl BackupsSeen {
    pub fn is_empty(&self) -> bool {
        self.archives.is_empty() && self.ended.is_empty() && self.notes.is_empty() && self.backups_ended.is_empty()
    }
}

/// The state of one cluster's backups in one repository, as the leader's node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ArchiveSeen {
    pub cluster: ClusterId,
    pub epoch: Epoch,
    pub repository: String,
    /// Time since the repository last had all of the leader's WAL, or since this leader began to send WAL to it.
    pub wal_age_ms: u64,
    /// The newest restorable range. Its start comes from a listing of the repository that may be an hour old.
    pub restorable: Option<Restorable>,
    pub last_backup: Option<Moment>,
}

/// The result of one attempt at a base backup. The leader's node reports it until the record has its event.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BackupEnd {
    pub cluster: ClusterId,
    pub repository: String,
    pub backup: BackupId,
    pub took_ms: u64,
    pub failure: Option<String>,
}

/// The result of a restore drill, or of a restore that has failed permanently.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestoreEnd {
    /// The time that the restore took to the end of WAL replay. The checks of the restored data are not counted.
    pub took_ms: u64,
    pub failure: Option<String>,
}

/// The progress of a backup, a restore or a verification.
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
