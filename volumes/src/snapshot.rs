//! The types for snapshots, which are read-only copies of a volume at one instant, and for forks.

use crate::volume::{Refusal, Volume, VolumeTags};
use pgstead_types::storage::SnapshotWhy;
use pgstead_types::{Bytes, SnapshotId, VolumeId, WallTime};
use std::path::PathBuf;

/// The most snapshots of one volume. More would make writes to the volume slower, and the right snapshot hard to find.
pub const SNAPSHOTS_MAX: usize = 100;

/// The most snapshots in one pool. A volume group's metadata area has 1 MiB, and each snapshot takes nearly 1000 bytes of it.
pub const SNAPSHOTS_OF_POOL_MAX: usize = 400;

/// A request to take a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewSnapshot {
    pub id: SnapshotId,
    pub of: VolumeId,
    pub why: SnapshotWhy,
    /// When the snapshot may be removed automatically. With `None` it stays until an operator removes it.
    pub expires: Option<WallTime>,
}

/// An existing snapshot. Its origin volume may have been removed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Snapshot {
    pub id: SnapshotId,
    pub of: VolumeId,
    /// The origin volume's tags at the time of the snapshot.
    pub tags: VolumeTags,
    pub why: SnapshotWhy,
    pub created: WallTime,
    pub expires: Option<WallTime>,
    pub size: Bytes,
}

/// The result of a request for a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Snapshotted {
    Made(Snapshot),
    /// The snapshot already exists, because an earlier request took it of the same volume.
    AlreadyThere(Snapshot),
    /// No snapshot was taken, because the volume does not exist.
    NotThere,
    Refused(Refusal),
    /// The driver cannot snapshot a volume in use. The caller must copy the files and then call `finish_snapshot`.
    ToFill(ToFill),
    /// The WAL volume was snapshotted shortly after the data. The caller must check that the WAL snapshot still has all WAL that the data
    /// needs, and then finish or remove the snapshot.
    ToCheck(Snapshot),
}

/// The result of a request to create a volume from a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Forking {
    Made(Volume),
    /// The fork's volume already exists, because an earlier request created it for the same member.
    AlreadyThere(Volume),
    NoSnapshot,
    Refused(Refusal),
    ToFill(ToFill),
}

/// A copy that the caller must make: all contents of `from` into `into`, an empty directory that already has the right owner.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ToFill {
    pub from: PathBuf,
    pub into: PathBuf,
}
