//! The trait that every storage driver implements, and its result types. It fits plain directories as well as LVM, whose volumes must be
//! activated and mounted before use, and whose every answer comes from a slow program.

use crate::keys::KeyError;
use crate::snapshot::{Forking, NewSnapshot, Snapshot, Snapshotted};
use crate::volume::{NewVolume, Part, Refusal, Volume, VolumeTags};
use async_trait::async_trait;
use pgstead_lvm::{LvmError, Percent, ProgramError};
use pgstead_types::storage::PoolState;
use pgstead_types::{Bytes, SnapshotId, VolumeId};
use std::fmt;
use std::path::{Path, PathBuf};

/// One storage pool of one node. Every call is idempotent: a repeated call finds the work done and changes nothing.
#[async_trait]
pub trait VolumeDriver: Send + Sync + fmt::Debug {
    /// The driver's name in configuration and messages.
    fn name(&self) -> &'static str;

    /// Says whether this driver has an optional capability. A capability's methods are added to the trait together with the first driver
    /// that supports it.
    fn support(&self, what: Capability) -> Support;

    /// Creates a volume atomically. If the process is killed, the volume is either complete or absent.
    async fn create(&self, new: NewVolume) -> Result<Creation, VolumeError>;

    /// Makes the volume accessible at its path, which with LVM means activating and mounting it. Returns `None` if the volume does not
    /// exist.
    async fn open(&self, id: VolumeId) -> Result<Option<Volume>, VolumeError>;

    /// Lists the pool's contents. The list is read from the storage itself, never from a separate record.
    async fn list(&self) -> Result<Inventory, VolumeError>;

    /// Takes the volume out of the inventory and, for a hard removal, deletes its data. `tags` must match the volume's tags.
    /// Dropping the future stops a long deletion soon, and the next call continues it.
    async fn remove(&self, id: VolumeId, tags: &VolumeTags, how: Removal) -> Result<Removed, VolumeError>;

    /// Extends a part of a volume and its file system to the size `to`, while it is in use. A part that is large enough is not changed.
    /// An interrupted extension is finished when the volume is next opened.
    async fn extend(&self, id: VolumeId, part: Part, to: Bytes) -> Result<Extension, VolumeError>;

    /// Takes a crash-consistent snapshot of a volume in use. A driver that cannot do that returns an empty directory, into which the caller
    /// copies the files. A separate WAL volume is snapshotted after the data, and the caller must check that the two snapshots match.
    /// Repeating the call for a finished snapshot changes nothing.
    async fn snapshot(&self, new: NewSnapshot) -> Result<Snapshotted, VolumeError>;

    /// Completes a snapshot after the caller has copied and synced its files, or has checked that its data and WAL match.
    /// An unfinished snapshot is deleted by [`VolumeDriver::remove_snapshot`], or when the pool is next opened.
    async fn finish_snapshot(&self, id: SnapshotId) -> Result<Snapshot, VolumeError>;

    /// Creates an independent volume from a snapshot, or returns an empty directory into which the caller copies the snapshot.
    /// Like `create`, the call is atomic, and repeating it with the same volume id changes nothing.
    async fn fork(&self, new: NewVolume, from: SnapshotId) -> Result<Forking, VolumeError>;

    /// Completes a fork after the caller has copied and synced its files. An unfinished fork is deleted like any unfinished volume.
    async fn finish_fork(&self, id: VolumeId) -> Result<Volume, VolumeError>;

    /// Lists all snapshots of the pool, oldest first.
    async fn snapshots(&self) -> Result<Vec<Snapshot>, VolumeError>;

    /// Deletes a snapshot, and returns whether it existed. A hard removal of a volume also deletes the volume's snapshots.
    async fn remove_snapshot(&self, id: SnapshotId) -> Result<bool, VolumeError>;

    /// Extends a pool that is filling up, if spare space exists. Returns a description of the change.
    async fn extend_pool(&self) -> Result<Option<String>, VolumeError>;

    /// Backs up the pool's metadata, without which its volumes would be lost. `to` is a directory outside the pool that only this pool
    /// uses.
    /// The newest few backups are kept, and are synced on return. The call may take long, and the pool stays in use meanwhile.
    async fn back_up(&self, to: &Path) -> Result<BackedUp, VolumeError>;

    /// Rotates one encrypted volume or snapshot to the newest key. One per call lets the caller report progress.
    /// Also backs up the LUKS headers into `headers`, a directory outside the pool that holds nothing else.
    async fn maintain_keys(&self, headers: &Path) -> Result<KeyStatus, VolumeError>;

    /// Returns the pool's current size, usage and state.
    async fn usage(&self) -> Result<Usage, VolumeError>;

    /// Returns [`Self::usage`], [`Self::list`] and [`Self::snapshots`] together, so that the LVM driver needs to run `lvs` only once.
    async fn report(&self) -> Result<PoolReport, VolumeError> {
        let (usage, inventory) = (self.usage().await?, self.list().await?);
        Ok(PoolReport { usage, inventory, snapshots: self.snapshots().await?, needs_extension: true })
    }
}

/// The result of searching a pool for traces of a volume that the caller believes to be gone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Left {
    Nothing,
    /// An interrupted removal or creation of the volume has left data in the pool. That can be much data, if the creation was a copy.
    Remains,
    /// The volume that the caller believed to be gone still exists in the pool, and has not been removed.
    Whole,
}

pub async fn left_of(driver: &dyn VolumeDriver, id: VolumeId) -> Result<Left, VolumeError> {
    let inventory = driver.list().await?;
    let unreadable = |stray: &Stray| stray.id == id && matches!(stray.kind, StrayKind::Unreadable { .. });
    if inventory.volumes.iter().any(|volume| volume.id == id) || inventory.strays.iter().any(unreadable) {
        return Ok(Left::Whole);
    }
    let remains = inventory.strays.iter().any(|stray| stray.id == id);
    Ok(if remains { Left::Remains } else { Left::Nothing })
}

/// The result of [`VolumeDriver::create`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Creation {
    Made(Volume),
    /// The volume already exists, because an earlier request created it for the same member.
    AlreadyThere(Volume),
    Refused(Refusal),
}

/// The result of [`VolumeDriver::extend`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Extension {
    /// The volume's size now, which may be slightly more than was requested.
    Holds(Bytes),
    NotThere,
    Refused(Refusal),
    Unsupported {
        why: &'static str,
    },
}

/// Whether removing a volume also deletes its data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Removal {
    /// Moves the volume into the trash. The data is kept until a hard removal.
    Soft,
    /// Moves the volume into the trash, and then deletes it.
    Hard,
}

/// The result of [`VolumeDriver::remove`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Removed {
    /// There was nothing to remove: the volume was neither in the pool nor in the pool's trash.
    NotThere,
    /// The volume is in the trash: it is out of the inventory, but its data is kept.
    SetAside,
    /// The volume and all its data are deleted.
    Deleted,
    Refused(Refusal),
}

/// The result of a backup of a pool's metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BackedUp {
    /// The pool has no metadata to back up: it is a directory, or a thin pool without volumes.
    NothingToKeep,
    /// The metadata equals the previous backup, so no new backup was kept.
    Unchanged,
    Written(PathBuf),
}

/// The state of a pool's encrypted volumes, and the progress of a key rotation.
#[derive(Debug, Default)]
pub struct KeyStatus {
    /// The number of encrypted volumes, including removed volumes and snapshots.
    pub encrypted: usize,
    /// The number of the newest key, to which all volumes are rotated.
    pub newest: Option<u32>,
    /// How many volumes and snapshots still have an older key.
    pub pending: usize,
    /// Whether one volume or snapshot has just been rotated to the newest encryption key.
    pub changed: bool,
    /// The logical volumes whose key rotation failed, each with its error.
    pub fails: Vec<(String, VolumeError)>,
    /// An error for each active volume that no key unlocks.
    pub locked: Vec<VolumeError>,
    /// Why the backup of some LUKS headers failed.
    pub headers_fail: Option<VolumeError>,
    /// Key files that no volume or snapshot in the pool needs any more.
    pub not_needed: Vec<PathBuf>,
}

/// The volumes and leftovers in a pool.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Inventory {
    /// The complete volumes, sorted by id.
    pub volumes: Vec<Volume>,
    /// Entries that are named like pgstead's volumes but are not complete volumes.
    pub strays: Vec<Stray>,
}

/// A leftover in a pool. It is reported, and is deleted only on request or if it never became a complete volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stray {
    pub id: VolumeId,
    pub path: PathBuf,
    pub kind: StrayKind,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StrayKind {
    /// The remains of an interrupted creation, which no member has used.
    Unfinished,
    /// A removed volume whose data is not fully deleted. `tags` is `None` if the tags, which are deleted last, are gone already.
    SetAside { tags: Option<VolumeTags> },
    /// An entry that is named like a volume but whose tags are unreadable or inconsistent. An operator must inspect it.
    Unreadable { why: String },
}

/// A pool's usage, volumes and snapshots, read in one call.
#[derive(Clone, Debug)]
pub struct PoolReport {
    pub usage: Usage,
    pub inventory: Inventory,
    pub snapshots: Vec<Snapshot>,
    /// Whether the pool may be so full that the caller should try to enlarge it with [`VolumeDriver::extend_pool`].
    pub needs_extension: bool,
}

/// The size, usage and state of a pool.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Usage {
    pub total: Bytes,
    pub used: Bytes,
    /// The space available to Postgres. It is less than `total - used` if the file system reserves blocks for root.
    pub free: Bytes,
    /// The part of `free` that a copy of a whole volume may use. The rest is kept for Postgres' writes during the copy.
    pub spare: Bytes,
    /// How full the thin pool's metadata is. `None` for a directory pool.
    pub metadata_used: Option<Percent>,
    /// Reserved space that an operator can release when the pool is full.
    pub ballast: Bytes,
    pub state: PoolState,
}

/// A feature that only some volume drivers have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Capability {
    /// A volume can be extended while it is in use.
    Extend,
    /// A volume cannot grow beyond its configured size.
    SizeLimit,
    /// The driver takes atomic snapshots of a volume that is being written, without copying files.
    Snapshot,
    /// Snapshots and forks share blocks with their origin, so creating them is fast and needs no space.
    CopyAtOnce,
    /// A volume can have a separate file system for WAL.
    WalPart,
}

/// Whether a driver has a [`Capability`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Support {
    Offered,
    Unsupported { why: &'static str },
}

/// Why a storage operation failed.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error("could not {doing} {}", path.display())]
    Io {
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("the volume at {} cannot be read as a volume ({why}); it is left alone, expected a person to inspect it", path.display())]
    Unreadable { path: PathBuf, why: String },
    #[error("directories under {} are nested deeper than {limit}; delete them by hand", path.display())]
    TooDeep { path: PathBuf, limit: usize },
    #[error(transparent)]
    Lvm(Box<LvmError>),
    #[error(transparent)]
    Keys(#[from] KeyError),
    #[error("could not {doing} {}", path.display())]
    FileSystem {
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: ProgramError,
    },
    #[error(
        "the file system on {} has errors that could not be repaired without data loss: {said}; keep the volume as \
         it is, and inspect it by hand", device.display()
    )]
    Damaged { device: PathBuf, said: String },
    #[error(
        "the journal of the file system on {} cannot be replayed: {source}; make room in its pool, or see `dmesg` for \
         another cause; do not run e2fsck before the device takes writes", device.display()
    )]
    NotReplayed { device: PathBuf, source: std::io::Error },
    #[error("something else is mounted on {}: expected {}, found {found}; unmount it", path.display(), device.display())]
    OtherMounted { path: PathBuf, device: PathBuf, found: String },
    #[error("{} is mounted on {} already, expected {}; unmount it there", device.display(), at.display(), path.display())]
    MountedElsewhere { device: PathBuf, at: PathBuf, path: PathBuf },
    #[error("volume {id} cannot be used: {why}")]
    Unusable { id: VolumeId, why: String },
    #[error("the pool {pool} cannot be used: {why}; it is retried automatically")]
    PoolClosed { pool: String, why: String },
    #[error("what the pool {} stores as metadata cannot be backed up now: {why}", pool.display())]
    NotBackedUp { pool: PathBuf, why: String },
    #[error("the task that worked on the pool was stopped before it finished")]
    Stopped(#[source] tokio::task::JoinError),
}

impl From<LvmError> for VolumeError {
    fn from(error: LvmError) -> Self {
        Self::Lvm(Box::new(error))
    }
}

impl VolumeError {
    pub(crate) fn io(doing: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> VolumeError {
        let path = path.into();
        move |source| VolumeError::Io { doing, path, source }
    }
}
