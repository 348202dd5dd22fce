//! A volume, its owner and tags, and why a pool refuses a request about one.

use pgstead_lvm::Percent;
use pgstead_types::{Bytes, ClusterId, DeploymentId, MemberId, VolumeId, WallTime};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::PathBuf;

/// The member that a volume belongs to. The tags are stored with the volume, so that the inventory can be rebuilt from storage alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VolumeTags {
    pub deployment: DeploymentId,
    pub cluster: ClusterId,
    pub member: MemberId,
}

impl fmt::Display for VolumeTags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member {} of cluster {} in deployment {}", self.member, self.cluster, self.deployment)
    }
}

/// The user and group that Postgres runs as.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
}

/// The file systems of a volume.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Part {
    /// The file system for the data directory, which every volume has.
    Data,
    /// An optional separate file system for WAL, so that WAL and data cannot take each other's space.
    Wal,
}

/// A request to create a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewVolume {
    pub id: VolumeId,
    pub tags: VolumeTags,
    /// The volume's size. With `None` the pool chooses. Only a driver with [`Capability::SizeLimit`] enforces the size.
    pub size: Option<Bytes>,
    /// The size of a separate WAL volume, or `None` for no WAL volume. A driver without [`Capability::WalPart`] ignores it.
    pub wal_size: Option<Bytes>,
    pub owner: Owner,
}

/// The storage for one member's data, once its creation has finished.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Volume {
    pub id: VolumeId,
    pub tags: VolumeTags,
    pub size: Option<Bytes>,
    pub owner: Owner,
    pub created: WallTime,
    /// The volume's directory, which belongs to `owner` and has mode 0700.
    pub path: PathBuf,
    pub wal: Option<WalPart>,
}

/// The separate WAL volume of a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WalPart {
    /// The directory in the WAL volume that the Postgres user owns. Its path relative to the data directory is the same in a fork of the
    /// volume, so relative symbolic links stay valid there.
    pub path: PathBuf,
    pub size: Bytes,
}

/// Why a volume is not created, extended or removed. The messages are written for the operator.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    #[error("volume {id} belongs to {found}, not to {asked}; it is left alone")]
    OtherTags { id: VolumeId, found: Box<VolumeTags>, asked: Box<VolumeTags> },
    #[error(
        "{} is too full for another volume: {free} free, expected at least {needed}; free some space, or choose \
         another pool", pool.display()
    )]
    TooFull { pool: PathBuf, free: Bytes, needed: Bytes },
    #[error(
        "the pool {} is {used} full and takes no new volume at {limit} or above; add disks to it, free some space, \
         or choose another pool", pool.display()
    )]
    PoolNearlyFull { pool: PathBuf, used: Percent, limit: Percent },
    #[error(
        "a volume of {asked} is larger than its pool {}, which has {size}; expected no more than that, or a pool with more disks",
        pool.display()
    )]
    LargerThanPool { pool: PathBuf, size: Bytes, asked: Bytes },
    #[error("this node has no pool of class {class}; expected one of its classes: {has}")]
    NoPoolOfClass { class: String, has: String },
    #[error("{whose} has {limit} snapshots, and no more are allowed; remove some (`pgstead snapshot list`)")]
    TooManySnapshots { whose: String, limit: usize },
    #[error("a volume of {size} is too small for {file_system}; expected at least {least}")]
    TooSmall { size: Bytes, least: Bytes, file_system: &'static str },
    #[error("the pool {} is unhealthy: {why}; it takes no new volume", pool.display())]
    PoolUnwell { pool: PathBuf, why: String },
    #[error(
        "user {uid} cannot reach the pool {}: it has no access to {}; expected execute permission for others on \
         every directory above the pool", pool.display(), blocked_at.display()
    )]
    OwnerLockedOut { pool: PathBuf, uid: u32, blocked_at: PathBuf },
}

impl Refusal {
    pub(crate) fn other_tags(id: VolumeId, found: VolumeTags, asked: VolumeTags) -> Self {
        Self::OtherTags { id, found: Box::new(found), asked: Box::new(asked) }
    }
}
