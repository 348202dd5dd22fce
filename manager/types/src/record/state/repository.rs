//! The recorded state of backup repositories, restores and restore drills.

use crate::backups::{Location, Moment};
use crate::{BackupId, Bytes, ClusterId, MemberId, Position, RepositoryId, Secret, SnapshotId, Timeline, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RepositoryRecord {
    pub id: RepositoryId,
    pub name: String,
    pub location: Location,
    /// The key of the repository's objects, in Base64.
    pub key: Secret,
    /// The repository stores its key only wrapped by a recovery key.
    pub encrypted: bool,
    /// The repository's key, wrapped by the recovery key, in Base64. The repository's object `FORMAT` must hold exactly these bytes, which
    /// the recovery key is known to open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wrapped_key: Option<Secret>,
}

impl RepositoryRecord {
    /// True if version 0.2.0 would drop a field of this repository's record.
    pub fn has_safeguards(&self) -> bool {
        self.wrapped_key.is_some() || self.location.has_safeguards()
    }
}

/// Where the data of a restored cluster comes from.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Restored {
    pub repository: String,
    /// The cluster whose backup is restored. It may no longer exist, or belong to another deployment.
    pub cluster: ClusterId,
    pub name: String,
    pub backup: BackupId,
    /// The exact WAL position at which the restore must stop replaying.
    pub stop: Position,
    /// The point in time at which the restore stops, for display.
    pub moment: Moment,
    /// The highest timeline that is known to have been assigned in the source cluster.
    pub last_timeline: Timeline,
    /// The size of the files of the backup that is restored. The field `wal` is the amount of WAL to replay after it.
    pub size: Bytes,
    pub wal: Bytes,
    /// If false, the passwords of the users' roles are removed before the restored cluster accepts clients.
    pub keeps_passwords: bool,
    pub verifiers: Option<BTreeMap<String, Secret>>,
    /// The restore is a drill: the data is checked and deleted, and never serves clients.
    pub drill: bool,
    /// A query from the user that the restore drill runs on the restored data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sql: Option<String>,
    /// The restore is the temporary copy of a table recovery. `drill` is then set too. It needs the format version
    /// [`crate::record::OPERATOR`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovers: Option<Box<super::table_recovery::Recovers>>,
    /// The first member begins with this snapshot of the source, on its own node. If it is unusable, `backup` is fetched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Seed>,
}

/// A snapshot of a member of the source cluster, from which a member of a copy starts. A standby of a fork starts from one that was taken
/// before the fork's main snapshot, so its WAL is a prefix of that snapshot's WAL.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Seed {
    /// The member of the source cluster whose volume was snapshotted.
    pub member: MemberId,
    pub snapshot: SnapshotId,
}

impl Restored {
    /// The accident for whose undo this is the temporary copy.
    pub fn accident(&self) -> Option<crate::backups::Accident> {
        match self.recovers.as_ref()?.wanted.objects {
            crate::backups::Objects::Accident(accident) => Some(accident),
            _ => None,
        }
    }

    /// True for a real restore drill. It must fail where another restore tries again, or uses an older backup.
    pub fn tests_backup(&self) -> bool {
        self.drill && self.recovers.is_none()
    }

    /// The space that the restore is expected to take: the files, the WAL, and as much again for what replay adds.
    pub fn room(&self) -> Bytes {
        Bytes(self.size.0 + 2 * self.wal.0)
    }
}

/// The WAL that the fork of a delayed replica fetches from the repository before its first start.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CatchUp {
    pub repository: String,
    /// The cluster that the replica follows.
    pub cluster: ClusterId,
    /// The snapshot has the WAL up to here, or further.
    pub from: Position,
    /// `None` if the fork fetches nothing, and only needs the timeline.
    pub stop: Option<Position>,
    /// The highest timeline in the repository. The fork's own timelines lie above.
    pub last_timeline: Timeline,
}

/// The restore drills of one cluster from one repository.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Drilled {
    pub last_at: WallTime,
    /// The reason why the last restore drill failed, if it did.
    pub failure: Option<String>,
    /// The last restore drill that succeeded.
    pub proven: Option<Proven>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Proven {
    pub at: WallTime,
    pub took_ms: u64,
}
