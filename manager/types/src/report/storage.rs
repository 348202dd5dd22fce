//! A node's report on its storage: the usage of its pools, its snapshots, and volumes that belong to no member.

use crate::ids::{ClusterId, DeploymentId, MemberId, SnapshotId, VolumeId};
use crate::position::Bytes;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The most orphaned volumes in one report. Further ones appear when these are removed.
pub const ORPHANS_MAX: usize = 100;

/// The most snapshots in one report. The newest are reported.
pub const SNAPSHOTS_REPORTED_MAX: usize = 1000;

/// The storage class of a pool that has none configured.
pub const CLASS_DEFAULT: &str = "default";

/// The state of a node's storage pools, as checked some seconds ago.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StorageSeen {
    /// The first configured pool. Its class is used for clusters that name no storage class.
    pub pool: PoolSeen,
    /// The other pools, in the order of the node's configuration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<PoolSeen>,
    /// Volumes that belong to no member, sorted by id; at most [`ORPHANS_MAX`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub orphans: Vec<Orphan>,
    /// The node's snapshots, oldest first; at most [`SNAPSHOTS_REPORTED_MAX`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<SnapshotSeen>,
}

impl StorageSeen {
    pub fn pools(&self) -> impl Iterator<Item = &PoolSeen> {
        std::iter::once(&self.pool).chain(&self.others)
    }

    /// A copy of the storage report with only the pools, without orphaned volumes and snapshots.
    pub fn alone(&self) -> Self {
        let (pool, others) = (self.pool.clone(), self.others.clone());
        Self { pool, others, orphans: Vec::new(), snapshots: Vec::new() }
    }

    /// Chooses the pool for a new volume: of the class's pools that accept volumes, the first with the most free space.
    /// If none accepts volumes, returns the class's first pool, whose state gives the reason. `None` if the class has no pool.
    pub fn pool_for(&self, class: Option<&str>) -> Option<&PoolSeen> {
        let class = class.unwrap_or(&self.pool.class);
        let of_it = || self.pools().filter(|pool| pool.class == class);
        let open = of_it().filter(|pool| pool.state == PoolState::Fine);
        open.reduce(|most, pool| if pool.free > most.free { pool } else { most }).or_else(|| of_it().next())
    }

    /// Merges the reports of a node's pools, keeping their order. `None` if there are none.
    pub fn of_all(all: impl IntoIterator<Item = Self>) -> Option<Self> {
        let mut all = all.into_iter();
        let mut whole = all.next()?;
        for next in all {
            whole.others.extend(std::iter::once(next.pool).chain(next.others));
            whole.orphans.extend(next.orphans);
            whole.snapshots.extend(next.snapshots);
        }
        whole.orphans.sort_by(|a, b| (a.id, &a.path).cmp(&(b.id, &b.path)));
        whole.orphans.truncate(ORPHANS_MAX);
        whole.snapshots.sort_by_key(|snapshot| (snapshot.created, snapshot.id));
        whole.snapshots.drain(..whole.snapshots.len().saturating_sub(SNAPSHOTS_REPORTED_MAX));
        Some(whole)
    }
}

fn class_default() -> String {
    CLASS_DEFAULT.to_string()
}

/// A snapshot on a node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SnapshotSeen {
    pub id: SnapshotId,
    pub volume: VolumeId,
    pub cluster: ClusterId,
    pub member: MemberId,
    pub why: SnapshotWhy,
    pub created: WallTime,
    /// The time at which the snapshot is deleted automatically. `None` keeps it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<WallTime>,
    /// The volume's capacity when the snapshot was taken.
    pub size: Bytes,
}

/// The reason why a snapshot was taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotWhy {
    /// An operator requested the snapshot.
    Asked,
    /// The snapshot was taken automatically, on the schedule in the cluster's spec.
    Scheduled,
    /// The snapshot was taken in order to create a fork from it.
    Fork,
    /// The snapshot is a safety copy from before a rewind changed the member's data in place.
    Rewind,
    /// A daemon of a newer version took the snapshot, for a reason that this build does not know.
    #[serde(other)]
    Other,
}

impl SnapshotWhy {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Asked => "asked",
            Self::Scheduled => "scheduled",
            Self::Fork => "fork",
            Self::Rewind => "rewind",
            Self::Other => "other",
        }
    }
}
impl fmt::Display for SnapshotWhy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
impl FromStr for SnapshotWhy {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let found =
            [Self::Asked, Self::Scheduled, Self::Fork, Self::Rewind].into_iter().find(|why| why.as_str() == text);
        found.ok_or_else(|| format!("{text:?} is not a valid snapshot reason"))
    }
}

/// The size and usage of one storage pool.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PoolSeen {
    pub name: String,
    pub driver: String,
    /// The storage class, such as `nvme`, by which a spec selects pools. Several pools may share it.
    #[serde(default = "class_default")]
    pub class: String,
    pub total: Bytes,
    pub used: Bytes,
    /// The space available for volumes. It is less than `total - used` if the file system reserves space for root.
    pub free: Bytes,
    /// The usage of the thin pool's metadata, in hundredths of a percent. `None` if the pool has no metadata of fixed size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata_used: Option<u16>,
    /// Reserved space that an operator can release when the pool is full.
    #[serde(default)]
    pub ballast: Bytes,
    /// The pool can copy a volume instantly and without using space, whatever the volume's size.
    #[serde(default)]
    pub copies_at_once: bool,
    pub state: PoolState,
}

/// Whether a pool still accepts volumes and writes. Each text gives the measured value and the limit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PoolState {
    Fine,
    /// The pool accepts no new volumes, because the existing ones need the remaining space.
    NearlyFull {
        why: String,
    },
    /// The pool will soon be out of space. Leaders on it accept no writes.
    Full {
        why: String,
    },
    /// The next writes to the pool may fail. Leaders on it accept no clients at all.
    Brimming {
        why: String,
    },
    /// The pool's storage has a fault.
    Unwell {
        why: String,
    },
}

/// A volume that belongs to no member in the record. It is kept until an operator removes it, or a member uses it again.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Orphan {
    pub id: VolumeId,
    pub state: OrphanState,
    /// The volume's path on its host, for operators.
    pub path: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OrphanState {
    /// The orphaned volume is complete, and its tags name the member that owned it.
    Whole { deployment: DeploymentId, cluster: ClusterId, member: MemberId, created: WallTime, size: Option<Bytes> },
    /// The volume was removed, but some or all of its data is still on disk.
    SetAside { member: Option<MemberId> },
    /// Something in the pool is named like a volume, but the tags that would name its member cannot be read.
    Unreadable { why: String },
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(name: &str, class: &str, free: u64, state: PoolState) -> PoolSeen {
        PoolSeen {
            name: name.into(),
            driver: "lvm".into(),
            class: class.into(),
            total: Bytes(100),
            used: Bytes(100 - free),
            free: Bytes(free),
            metadata_used: None,
            ballast: Bytes(0),
            copies_at_once: false,
            state,
        }
    }
    fn seen(pool: PoolSeen) -> StorageSeen {
        StorageSeen { pool, others: Vec::new(), orphans: Vec::new(), snapshots: Vec::new() }
    }

    #[test]
    fn a_volume_goes_where_its_class_has_the_most_room() {
        let full = || PoolState::NearlyFull { why: "81 %".into() };
        let all = StorageSeen::of_all([
            seen(pool("a", "nvme", 20, PoolState::Fine)),
            seen(pool("b", "hdd", 90, PoolState::Fine)),
            seen(pool("c", "nvme", 50, PoolState::Fine)),
            seen(pool("d", "nvme", 60, full())),
            seen(pool("e", "nvme", 50, PoolState::Fine)),
            seen(pool("f", "ssd", 10, full())),
        ])
        .unwrap();
        let chosen = |class| all.pool_for(class).map(|pool| pool.name.as_str());
        assert_eq!(chosen(None), Some("c"), "of the class of the first");
        assert_eq!(chosen(Some("hdd")), Some("b"));
        assert_eq!(chosen(Some("ssd")), Some("f"), "its state says why it takes none");
        assert_eq!(chosen(Some("tape")), None);
        assert!(StorageSeen::of_all([]).is_none());
    }

    #[test]
    fn a_pool_of_a_daemon_that_knew_no_classes_has_the_default_one() {
        let mut written = serde_json::to_value(seen(pool("a", "nvme", 1, PoolState::Fine))).unwrap();
        assert!(written.get("others").is_none());
        written["pool"].as_object_mut().unwrap().remove("class");
        let read: StorageSeen = serde_json::from_value(written).unwrap();
        assert_eq!(read.pool.class, CLASS_DEFAULT);
    }
}
