//! The trait that every kind of storage implements, and its words. Written so that LVM, whose volumes must be activated
//! and mounted before use and whose every answer comes from a slow program, fits it as well as plain directories do.

use crate::lvm::keys::KeyError;
use crate::snapshot::{Forking, NewSnapshot, Snapshot, Snapshotted};
use crate::volume::{NewVolume, Part, Refusal, Volume, VolumeTags};
use async_trait::async_trait;
use pgstead_lvm::{LvmError, Percent, ProgramError};
use pgstead_types::storage::PoolState;
use pgstead_types::{Bytes, SnapshotId, VolumeId};
use std::fmt;
use std::path::{Path, PathBuf};

/// One pool of one node. Every call may be repeated: the second one finds the work done and changes nothing.
#[async_trait]
pub trait VolumeDriver: Send + Sync + fmt::Debug {
    /// The driver's name in configuration and messages.
    fn name(&self) -> &'static str;

    /// What this driver offers beyond the methods below. A capability's own methods come with the first driver that
    /// offers it, so that no driver has to pretend.
    fn support(&self, what: Capability) -> Support;

    /// Makes a volume that is complete or not there, whenever the process is killed.
    async fn create(&self, new: NewVolume) -> Result<Creation, VolumeError>;

    /// Makes the volume reachable at its path (LVM activates and mounts it) and describes it; `None` when there is none.
    async fn open(&self, id: VolumeId) -> Result<Option<Volume>, VolumeError>;

    /// Everything in the pool, read from the storage itself: no note kept elsewhere is trusted.
    async fn list(&self) -> Result<Inventory, VolumeError>;

    /// Takes the volume out of the inventory and, if `how` says so, deletes its data. The tags must be the volume's own.
    /// Dropping the future stops a long deletion soon; the next call goes on where it stopped.
    async fn remove(&self, id: VolumeId, tags: &VolumeTags, how: Removal) -> Result<Removed, VolumeError>;

    /// Makes a part of a volume in use hold as much, its file system included; one that holds as much already is left as it is. A
    /// growth that is cut short is finished when the volume is opened next.
    async fn extend(&self, id: VolumeId, part: Part, to: Bytes) -> Result<Extension, VolumeError>;

    /// Takes a copy of a volume in use as it is at one moment, as a power cut then would leave it; or makes a place for a copy that
    /// the caller makes, who knows what is in the volume. Of a volume with a part for the log it is of two moments, and the caller says
    /// whether the two fit together. Repeated with its id, it changes nothing once it is finished.
    async fn snapshot(&self, new: NewSnapshot) -> Result<Snapshotted, VolumeError>;

    /// The place is filled, and all of it on disk; or its parts fit together. One that is never finished goes with
    /// [`VolumeDriver::remove_snapshot`], and at the next opening of the pool.
    async fn finish_snapshot(&self, id: SnapshotId) -> Result<Snapshot, VolumeError>;

    /// Makes a volume with what is in a snapshot, and is independent of it from then on; or makes a place for a copy. Complete or not
    /// there, like any other volume. Repeated with the volume's id, it changes nothing.
    async fn fork(&self, new: NewVolume, from: SnapshotId) -> Result<Forking, VolumeError>;

    /// The place is filled, and all of it on disk. One that is never finished goes like any unfinished volume.
    async fn finish_fork(&self, id: VolumeId) -> Result<Volume, VolumeError>;

    /// All of the pool, in the order in which they were taken.
    async fn snapshots(&self) -> Result<Vec<Snapshot>, VolumeError>;

    /// Deletes one; whether it was there. A hard removal of a volume deletes its own.
    async fn remove_snapshot(&self, id: SnapshotId) -> Result<bool, VolumeError>;

    /// Gives a pool that is getting full more room, where there is some to give; says what it did.
    async fn relieve(&self) -> Result<Option<String>, VolumeError>;

    /// Keeps a copy of what the pool knows of itself and would be lost with, in a folder elsewhere that is this pool's alone: the newest
    /// few, on disk when it returns. It may take long, and the pool is in use meanwhile.
    async fn back_up(&self, to: &Path) -> Result<BackedUp, VolumeError>;

    /// Gives the newest key to what is encrypted and has an older one: to one volume or snapshot a call, so that whoever calls can say how
    /// far it is. Keeps copies of what an encrypted volume would be lost with, in a folder elsewhere that is for these alone.
    async fn tend_keys(&self, headers: &Path) -> Result<KeysSeen, VolumeError>;

    /// The pool as a whole, now.
    async fn usage(&self) -> Result<Usage, VolumeError>;

    /// What [`Self::usage`], [`Self::list`] and [`Self::snapshots`] say, at once: a driver whose answers come from a slow program runs it once.
    async fn look(&self) -> Result<Look, VolumeError> {
        let (usage, inventory) = (self.usage().await?, self.list().await?);
        Ok(Look { usage, inventory, snapshots: self.snapshots().await?, wants_room: true })
    }
}

/// What storage holds of a volume that was not there a moment ago.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Left {
    Nothing,
    /// A removal was cut short, or a creation, which may have been a long copy.
    Remains,
    /// It is there after all, whole.
    Whole,
}

pub async fn left_of(driver: &dyn VolumeDriver, id: VolumeId) -> Result<Left, VolumeError> {
    let held = driver.list().await?;
    let unreadable = |stray: &Stray| stray.id == id && matches!(stray.kind, StrayKind::Unreadable { .. });
    if held.volumes.iter().any(|volume| volume.id == id) || held.strays.iter().any(unreadable) {
        return Ok(Left::Whole);
    }
    let remains = held.strays.iter().any(|stray| stray.id == id);
    Ok(if remains { Left::Remains } else { Left::Nothing })
}

/// The answer to a request for a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Creation {
    Made(Volume),
    /// An earlier call made it, for the same member.
    AlreadyThere(Volume),
    Refused(Refusal),
}

/// The answer to a request for more room.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Extension {
    /// It holds so much, which may be a little more than asked for.
    Holds(Bytes),
    NotThere,
    Refused(Refusal),
    Unsupported {
        why: &'static str,
    },
}

/// How far a removal goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Removal {
    /// Set aside: out of the inventory, the data kept until a hard removal.
    Soft,
    /// Set aside, then deleted.
    Hard,
}

/// What a removal has come to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Removed {
    /// It was not there, and nothing of it was set aside.
    NotThere,
    /// Its data is kept, out of the inventory.
    SetAside,
    /// Nothing of it is left.
    Deleted,
    Refused(Refusal),
}

/// What a backup has come to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BackedUp {
    /// It knows nothing but what its volumes say themselves.
    NothingToKeep,
    /// The last one says the same.
    Unchanged,
    Written(PathBuf),
}

/// What is encrypted in a pool, and how far a change of its keys is.
#[derive(Debug, Default)]
pub struct KeysSeen {
    /// Volumes, removed ones and snapshots.
    pub encrypted: usize,
    /// The number of the key that all are to have.
    pub newest: Option<u32>,
    /// How many have an older one yet.
    pub pending: usize,
    /// One was given the newest key by this call.
    pub changed: bool,
    /// What could not be given the newest key.
    pub fails: Vec<(String, VolumeError)>,
    /// Volumes that are to be in use and that no key opens.
    pub locked: Vec<VolumeError>,
    /// Why not all headers are kept elsewhere.
    pub headers_fail: Option<VolumeError>,
    /// Files of keys that nothing in the pool needs any more.
    pub not_needed: Vec<PathBuf>,
}

/// What storage holds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Inventory {
    /// In the order of their ids.
    pub volumes: Vec<Volume>,
    /// What is ours by its name and is not a complete volume.
    pub strays: Vec<Stray>,
}

/// Something left over. It is reported, and removed only on request, or when it never was a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stray {
    pub id: VolumeId,
    pub path: PathBuf,
    pub kind: StrayKind,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StrayKind {
    /// A creation was cut short; it never held data.
    Unfinished,
    /// Removed, its data still there or partly so. Without tags when they are gone already, which go last.
    SetAside { tags: Option<VolumeTags> },
    /// A volume by its name whose tags cannot be read or do not fit. A person must look.
    Unreadable { why: String },
}

/// What [`VolumeDriver::usage`], [`VolumeDriver::list`] and [`VolumeDriver::snapshots`] say.
#[derive(Clone, Debug)]
pub struct Look {
    pub usage: Usage,
    pub inventory: Inventory,
    pub snapshots: Vec<Snapshot>,
    /// [`VolumeDriver::relieve`] may have something to do.
    pub wants_room: bool,
}

/// Space in a pool.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Usage {
    pub total: Bytes,
    pub used: Bytes,
    /// Free for us; less than `total - used` where the file system reserves some for root.
    pub free: Bytes,
    /// Of that, what a copy of a whole volume may take: what is left is for what Postgres writes meanwhile.
    pub spare: Bytes,
    /// How full its own bookkeeping is, where that has a size of its own.
    pub metadata_used: Option<Percent>,
    /// Set aside, for a person to give back.
    pub ballast: Bytes,
    pub state: PoolState,
}

/// What not every driver can do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Capability {
    /// More room for a volume in use.
    Extend,
    /// A volume that cannot outgrow its size.
    SizeLimit,
    /// A snapshot of one moment, whatever is written meanwhile, that takes no copy.
    Snapshot,
    /// A snapshot, and a volume made from one, share their blocks with what they are of: neither takes long or needs room.
    CopyAtOnce,
    /// A file system of its own for the log.
    WalPart,
}

/// Whether a driver can do it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Support {
    Offered,
    Unsupported { why: &'static str },
}

/// Storage did not do what was asked.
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
