//! The volume driver for LVM. Each volume is a file system on a thin logical volume, and is mounted on this host.
//!
//! ```text
//! <group>/vol-<volume id>            a volume; its tags are in LVM's metadata
//! <group>/new-<volume id>            being created; renamed to vol-<volume id> when complete
//! <group>/trash-<volume id>-<n>      removed by a rename; kept until a hard removal
//! <group>/wal-<volume id>            the separate WAL volume of a volume or of trash, whose tags name it
//! <mounts>/<volume id>/data/         the volume's path, owned by Postgres' user, mode 0700
//! <mounts>/<volume id>/wal/log/      the same for the WAL volume, which is mounted at wal/
//! /dev/mapper/pgstead-<volume id>    the dm-crypt mapping of an encrypted volume; with -wal, of its WAL volume
//! ```
//! Each rename is one atomic change of LVM's metadata, and is the commit point. The driver asks the kernel for mounts and LVM for volumes,
//! because the node's own files may all be lost.

pub(crate) mod ballast;
mod config;
mod create_pool;
mod create_volume;
mod data_and_wal_parts;
mod disk_checks;
mod encryption;
mod extend_pool;
mod extend_volume;
mod filesystem;
mod key_rotation;
mod loop_file;
mod luks;
mod luks_header_backups;
mod metadata_backup;
mod mounting;
mod part_id;
mod snapshots;
mod spawn_work;
mod tags;
mod xfs_recovery;

pub use config::{LvmConfig, LvmPoolError};
pub use create_pool::{MakePoolError, PoolPlan, PoolProgress, PoolRequest, make_pool, plan_pool};
pub use disk_checks::DeviceInfo;
pub use disk_checks::DiskError;
pub use filesystem::FileSystemKind;
pub use loop_file::{LoopFileError, attach_loop_file, make_loop_file, plan_loop_file};

use crate::directory_access;
use crate::driver::{
    BackedUp, Capability, Creation, Extension, Inventory, KeyStatus, PoolReport, Removal, Removed, Stray, StrayKind,
    Support, Usage, VolumeDriver, VolumeError,
};
use crate::snapshot::{Forking, NewSnapshot, Snapshot, Snapshotted};
use crate::volume::{NewVolume, Part, Refusal, Volume, VolumeTags};
use crate::volume_group;
use crate::volume_names::Entry;
use async_trait::async_trait;
use part_id::PartId;
use pgstead_lvm::{Health, Kind, LogicalVolume, LvName, LvPath, Lvm, Percent};
use pgstead_types::storage::PoolState;
use pgstead_types::{Bytes, SnapshotId, VolumeId};
use spawn_work::uncancellable;
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex as SyncMutex, PoisonError};
use std::time::Duration;
use tags::Unreadable;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

/// At this usage a thin pool accepts no new volumes. Existing volumes need the rest for their writes and for copy-on-write.
const ADMISSION_LIMIT: Percent = Percent::whole(80);
/// At this usage a thin pool counts as full. When it runs out of space, writes fail on all its volumes.
const FULL_LIMIT: Percent = Percent::whole(95);
const BRIM_LIMIT: Percent = Percent::whole(98);
/// The share of a thin pool that a copy of a volume must leave free, so that the copy stops well before the pool counts as full.
const COPY_HEADROOM: Percent = Percent::whole(10);
/// The space that a volume's Postgres may still write after it stops accepting writes, mostly WAL up to a checkpoint (`max_wal_size`).
/// A pool is `Full` below this reserve per volume, capped at a tenth of the pool, and `Brimming` below a quarter of the reserve.
const RESERVE: Bytes = Bytes(1 << 30);
const RESERVE_MAX: Percent = Percent::whole(10);
const DATA: &str = "data";
/// How long `open` waits for another operation on the same volume. Most operations take one or two seconds.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The driver of one LVM thin pool. It holds the lock on its mount directory until it is dropped.
#[derive(Clone, Debug)]
pub struct LvmDriver {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    lvm: Lvm,
    config: LvmConfig,
    /// The open mount directory, with an exclusive `flock` that the kernel releases when the process exits.
    _lock: File,
    /// One lock per volume, held while the volume is created, mounted or renamed. A long file system check therefore delays no other
    /// volume.
    changes: SyncMutex<BTreeMap<VolumeId, Arc<Mutex<()>>>>,
    /// Health probes of file systems that have not returned yet.
    asked: SyncMutex<BTreeMap<PartId, JoinHandle<Result<bool, VolumeError>>>>,
}

impl LvmDriver {
    /// Checks LVM, the thin pool and the mount directory, locks the directory, and removes the remains of interrupted creations.
    pub async fn open(mut config: LvmConfig) -> Result<Self, LvmPoolError> {
        if !rustix::process::geteuid().is_root() {
            return Err(LvmPoolError::NotRoot);
        }
        let missing = filesystem::missing_programs(config.file_system);
        if !missing.is_empty() {
            return Err(LvmPoolError::NoPrograms { kind: config.file_system, programs: missing });
        }
        let lvm = Lvm::find().await?;
        let lock = open_mounts(&mut config.mounts)?;
        for file in &config.loop_files {
            attach_loop_file(file).await?;
        }
        claim(&lvm, &config).await?;
        let path = LvPath { group: config.group.clone(), name: config.pool.clone() };
        ensure_pool_settings(&lvm, &path).await?;
        let inner = Inner { lvm, config, _lock: lock, changes: SyncMutex::default(), asked: SyncMutex::default() };
        inner.open_keys().await?;
        // If an unfinished volume cannot be removed, the pool still opens, so that the node can use its complete volumes. The next creation
        // of that volume retries the removal.
        if let Err(error) = inner.clear_unfinished().await {
            tracing::warn!(pool = %path, %error, "cannot remove an unfinished volume from the pool");
        }
        Ok(Self { inner: Arc::new(inner) })
    }

    pub fn config(&self) -> &LvmConfig {
        &self.inner.config
    }
}

/// Corrects the settings of a thin pool that pgstead did not create, or that an operator has changed. The pool is used even if a change
/// fails, because its members must keep running.
async fn ensure_pool_settings(lvm: &Lvm, path: &LvPath) -> Result<(), LvmPoolError> {
    let pool = lvm.volume(path).await?.ok_or_else(|| LvmPoolError::NoPool { path: path.clone() })?;
    let Kind::ThinPool { when_full, zeroes, .. } = pool.kind else {
        return Err(LvmPoolError::NotThin { path: path.clone() });
    };
    if when_full != pgstead_lvm::WhenFull::Error
        && let Err(error) = lvm.set_error_when_full(path).await
    {
        tracing::warn!(pool = %path, %error, "cannot configure the pool to fail writes at once when it is full");
    }
    if !zeroes {
        match lvm.set_zeroing(path).await {
            Ok(()) => tracing::info!(pool = %path, "turned on the zeroing of new chunks"),
            Err(error) => tracing::error!(
                pool = %path,
                %error,
                "cannot turn on the zeroing of new chunks, so a volume may get another volume's old data"
            ),
        }
    }
    Ok(())
}

/// Finds the volume group, and tags it as this node's if it has no owner. If two nodes claim it at once, at most one succeeds.
async fn claim(lvm: &Lvm, config: &LvmConfig) -> Result<(), LvmPoolError> {
    let look = async || volume_group::find(lvm, &config.group).await;
    let mut group = look().await?;
    let Some(node) = config.node else { return Ok(()) };
    if tags::nodes(&group.tags).next().is_none() {
        lvm.tag_group(&config.group, &tags::of_node(node)).await?;
        group = look().await?;
    }
    let others: Vec<&str> = tags::nodes(&group.tags).filter(|owner| **owner != *node.to_string()).collect();
    match others.first() {
        None => Ok(()),
        Some(first) => Err(LvmPoolError::OfAnotherNode {
            group: config.group.clone(),
            node,
            others: format!("node {}", others.join(" and node ")),
            tag: format!("{}{first}", tags::NODE),
        }),
    }
}

/// Creates and locks the mount directory. Replaces `mounts` with the canonical path, which the kernel's mount table uses.
fn open_mounts(mounts: &mut PathBuf) -> Result<File, LvmPoolError> {
    if !mounts.is_absolute() {
        return Err(LvmPoolError::NotAbsolute { mounts: mounts.clone() });
    }
    let asked = mounts.clone();
    let failed = |source| LvmPoolError::Mounts { mounts: asked.clone(), source };
    DirBuilder::new().recursive(true).mode(0o755).create(&asked).map_err(failed)?;
    *mounts = fs::canonicalize(&asked).map_err(failed)?;
    let found = fs::metadata(&*mounts).map_err(failed)?;
    if found.uid() != 0 || found.mode() & 0o022 != 0 {
        return Err(LvmPoolError::OthersWrite { mounts: asked });
    }
    directory_access::lock(mounts).map_err(failed)?.ok_or_else(|| LvmPoolError::InUse { mounts: asked.clone() })
}

#[async_trait]
impl VolumeDriver for LvmDriver {
    fn name(&self) -> &'static str {
        "lvm"
    }

    fn support(&self, what: Capability) -> Support {
        match what {
            Capability::SizeLimit
            | Capability::Extend
            | Capability::Snapshot
            | Capability::CopyAtOnce
            | Capability::WalPart => Support::Offered,
        }
    }

    async fn create(&self, new: NewVolume) -> Result<Creation, VolumeError> {
        let inner = Arc::clone(&self.inner);
        uncancellable(async move { inner.create(&new).await }).await
    }

    async fn open(&self, id: VolumeId) -> Result<Option<Volume>, VolumeError> {
        let inner = Arc::clone(&self.inner);
        uncancellable(async move { inner.open(id).await }).await
    }

    async fn list(&self) -> Result<Inventory, VolumeError> {
        self.inner.list().await
    }

    async fn remove(&self, id: VolumeId, tags: &VolumeTags, how: Removal) -> Result<Removed, VolumeError> {
        let (inner, tags) = (Arc::clone(&self.inner), *tags);
        uncancellable(async move { inner.remove(id, &tags, how).await }).await
    }

    async fn extend(&self, id: VolumeId, part: Part, to: Bytes) -> Result<Extension, VolumeError> {
        let inner = Arc::clone(&self.inner);
        uncancellable(async move { inner.extend(id, part, to).await }).await
    }

    async fn snapshot(&self, new: NewSnapshot) -> Result<Snapshotted, VolumeError> {
        let inner = Arc::clone(&self.inner);
        uncancellable(async move { inner.snapshot(&new).await }).await
    }

    async fn finish_snapshot(&self, id: SnapshotId) -> Result<Snapshot, VolumeError> {
        let inner = Arc::clone(&self.inner);
        uncancellable(async move { inner.finish_snapshot(id).await }).await
    }

    async fn fork(&self, new: NewVolume, from: SnapshotId) -> Result<Forking, VolumeError> {
        let inner = Arc::clone(&self.inner);
        uncancellable(async move { inner.fork(&new, from).await }).await
    }

    async fn finish_fork(&self, id: VolumeId) -> Result<Volume, VolumeError> {
        self.open(id).await?.ok_or_else(|| unusable(id, "there is no such volume"))
    }

    async fn snapshots(&self) -> Result<Vec<Snapshot>, VolumeError> {
        self.inner.snapshots().await
    }

    async fn remove_snapshot(&self, id: SnapshotId) -> Result<bool, VolumeError> {
        let inner = Arc::clone(&self.inner);
        uncancellable(async move { inner.remove_snapshot(id).await }).await
    }

    async fn extend_pool(&self) -> Result<Option<String>, VolumeError> {
        let inner = Arc::clone(&self.inner);
        uncancellable(async move { inner.extend_pool().await }).await
    }

    async fn back_up(&self, to: &Path) -> Result<BackedUp, VolumeError> {
        let (inner, to) = (Arc::clone(&self.inner), to.to_path_buf());
        uncancellable(async move { inner.back_up(&to).await }).await
    }

    async fn maintain_keys(&self, headers: &Path) -> Result<KeyStatus, VolumeError> {
        LvmDriver::maintain_keys(self, headers).await
    }

    async fn usage(&self) -> Result<Usage, VolumeError> {
        let all = self.inner.lvm.volumes(&self.inner.config.group).await?;
        Ok(self.inner.pool_among(&all).await?.usage(ballast::size_among(&all)))
    }

    async fn report(&self) -> Result<PoolReport, VolumeError> {
        let all = self.inner.lvm.volumes(&self.inner.config.group).await?;
        let pool = self.inner.pool_among(&all).await?;
        Ok(PoolReport {
            usage: pool.usage(ballast::size_among(&all)),
            inventory: self.inner.inventory_among(&all),
            snapshots: self.inner.snapshots_among(&all),
            needs_extension: pool.needs_extension(),
        })
    }
}

/// The thin pool's size, usage and health from one LVM report.
struct Pool {
    size: Bytes,
    data_used: Percent,
    metadata_used: Percent,
    metadata_size: Bytes,
    health: Health,
    /// The number of data blocks (chunks) in the thin pool, whether allocated or free.
    blocks: u64,
    /// The free space that the thin pool needs for what each volume's Postgres still writes after it stops accepting writes. See
    /// [`RESERVE`].
    reserve: Bytes,
}

impl Pool {
    fn state(&self) -> PoolState {
        match self.health {
            Health::MetadataReadOnly => {
                return PoolState::Brimming { why: format!("{}, and is {} full", self.health, self.metadata_used) };
            }
            Health::NeedsCheck => {
                let why = format!(
                    "{}, and it cannot be changed until it is repaired (docs/operate/lvm-repair.md)",
                    self.health
                );
                return PoolState::Brimming { why };
            }
            _ => {}
        }
        if self.health != Health::Fine && self.health != Health::OutOfData {
            return PoolState::Unwell { why: self.health.to_string() };
        }
        let (what, used) = match self.metadata_used > self.data_used {
            true => ("metadata", self.metadata_used),
            false => ("data", self.data_used),
        };
        let free = self.free();
        let lacks = |reserve: Bytes| {
            format!("{free} are free, expected a reserve of {reserve} for data that its volumes may write at once")
        };
        let brim = Bytes(self.reserve.0 / 4);
        match used {
            used if used >= BRIM_LIMIT => {
                PoolState::Brimming { why: format!("its {what} is {used} full, expected less than {BRIM_LIMIT}") }
            }
            _ if free < brim => PoolState::Brimming { why: lacks(brim) },
            used if used >= FULL_LIMIT => {
                PoolState::Full { why: format!("its {what} is {used} full, expected less than {FULL_LIMIT}") }
            }
            _ if free < self.reserve => PoolState::Full { why: lacks(self.reserve) },
            used if used >= ADMISSION_LIMIT => PoolState::NearlyFull {
                why: format!("its {what} is {used} full, expected less than {ADMISSION_LIMIT}"),
            },
            _ => PoolState::Fine,
        }
    }

    fn free(&self) -> Bytes {
        Bytes(self.size.0.saturating_sub(self.data_used.of(self.size).0))
    }

    fn usage(&self, ballast: Bytes) -> Usage {
        let kept = COPY_HEADROOM.of(self.size).max(self.reserve);
        Usage {
            total: self.size,
            used: self.data_used.of(self.size),
            free: self.free(),
            spare: Bytes(self.free().0.saturating_sub(kept.0)),
            metadata_used: Some(self.metadata_used),
            ballast,
            state: self.state(),
        }
    }
}

impl Inner {
    async fn open(&self, id: VolumeId) -> Result<Option<Volume>, VolumeError> {
        let volume_lock = self.volume_lock(id);
        let why = "another operation on it has not finished: its file system is being checked, or its device hangs; is it \
             suspended (`dmsetup info`)?";
        // Wait with a timeout: callers retry, and waiting calls must not pile up behind a hung device.
        let waiting = tokio::time::timeout(LOCK_TIMEOUT, volume_lock.lock()).await;
        let _guard = waiting.map_err(|_| unusable(id, why))?;
        let Some(found) = self.find(&self.lvm.volumes(&self.config.group).await?, id)? else { return Ok(None) };
        self.ensure_all_mounted(&found).await?;
        Ok(Some(found.volume))
    }

    async fn list(&self) -> Result<Inventory, VolumeError> {
        Ok(self.inventory_among(&self.lvm.volumes(&self.config.group).await?))
    }

    fn inventory_among(&self, all: &[LogicalVolume]) -> Inventory {
        let mut inventory = Inventory::default();
        for lv in all {
            let Some(entry) = tags::entry(lv) else { continue };
            let (id, kind) = match entry {
                Entry::Volume(id) => match self.found(all, lv, id) {
                    Ok(found) => {
                        inventory.volumes.push(found.volume);
                        continue;
                    }
                    Err(Unreadable(why)) => (id, StrayKind::Unreadable { why }),
                },
                Entry::Unfinished(id) => (id, StrayKind::Unfinished),
                Entry::Trash(id) => {
                    let tags = tags::read(lv, id, Path::new("")).ok().map(|(volume, _)| volume.tags);
                    (id, StrayKind::SetAside { tags })
                }
            };
            inventory.strays.push(Stray { id, path: lv.path().device(), kind });
        }
        let wal_volumes = part_id::unreferenced_wal_volumes(all).into_iter();
        inventory.strays.extend(wal_volumes.map(|(lv, id, tags)| Stray {
            id,
            path: lv.path().device(),
            kind: StrayKind::SetAside { tags },
        }));
        inventory.volumes.sort_by_key(|volume| volume.id);
        inventory.strays.sort_by(|a, b| a.path.cmp(&b.path));
        inventory
    }

    async fn remove(&self, id: VolumeId, tags: &VolumeTags, how: Removal) -> Result<Removed, VolumeError> {
        let volume_lock = self.volume_lock(id);
        let _guard = volume_lock.lock().await;
        let mut all_lvs = self.lvm.volumes(&self.config.group).await?;
        let name = tags::volume_name(id);
        if let Some(unfinished) = all_lvs.iter().find(|volume| tags::entry(volume) == Some(Entry::Unfinished(id))) {
            self.delete(&all_lvs, unfinished).await?;
        }
        if let Some(whole) = all_lvs.iter().find(|volume| volume.name == name) {
            let found = self.tags_of(whole, id)?;
            if found != *tags {
                return Ok(Removed::Refused(Refusal::other_tags(id, found, *tags)));
            }
            let all: Vec<_> = part_id::wal_volume_of(&all_lvs, whole).into_iter().chain([whole]).collect();
            self.ensure_unmounted(id, &all).await?;
            let taken = |name: &LvName| all_lvs.iter().any(|volume| volume.name == *name);
            let to = (1..).map(|number| tags::trash_name(id, number)).find(|name| !taken(name));
            let to = to.expect("numbers do not run out before pools do");
            self.lvm.rename(&whole.path(), &to).await?;
            all_lvs = self.lvm.volumes(&self.config.group).await?;
        }
        let mut trash: Vec<_> = all_lvs.iter().filter(|volume| tags::entry(volume) == Some(Entry::Trash(id))).collect();
        trash.extend(
            part_id::unreferenced_wal_volumes(&all_lvs).into_iter().filter(|(_, of, _)| *of == id).map(|(lv, ..)| lv),
        );
        for lv in &trash {
            let found = self.tags_of(lv, id)?;
            if found != *tags {
                return Ok(Removed::Refused(Refusal::other_tags(id, found, *tags)));
            }
        }
        match how {
            _ if trash.is_empty() => Ok(Removed::NotThere),
            Removal::Soft => Ok(Removed::SetAside),
            Removal::Hard => {
                self.remove_snapshots_of(id).await?;
                for one in trash {
                    self.delete(&all_lvs, one).await?;
                }
                Ok(Removed::Deleted)
            }
        }
    }

    async fn pool(&self) -> Result<Pool, VolumeError> {
        self.pool_among(&self.lvm.volumes(&self.config.group).await?).await
    }

    /// Reads the thin pool's state from `all`, the volume group's logical volumes, to save another run of `lvs`.
    async fn pool_among(&self, all: &[LogicalVolume]) -> Result<Pool, VolumeError> {
        let path = self.path(self.config.pool.clone());
        let unreadable = |why: &str| VolumeError::Unreadable { path: self.pool_path(), why: why.to_string() };
        let volumes = all.iter().filter(|lv| matches!(tags::entry(lv), Some(Entry::Volume(_)))).count();
        let lv = all.iter().find(|lv| lv.name == self.config.pool).cloned();
        let mut lv = lv.ok_or_else(|| unreadable("it is not there"))?;
        // LVM reports usage and health only for an active thin pool. A pool is inactive until one of its volumes is activated.
        if matches!(lv.kind, Kind::ThinPool { data_used: None, .. } | Kind::ThinPool { metadata_used: None, .. }) {
            self.lvm.activate(&path).await?;
            lv = self.lvm.volume(&path).await?.ok_or_else(|| unreadable("it is not there"))?;
        }
        let Kind::ThinPool { data_used, metadata_used, metadata_size, chunk, .. } = lv.kind else {
            return Err(unreadable("it is not a thin pool"));
        };
        let (data_used, metadata_used) =
            data_used.zip(metadata_used).ok_or_else(|| unreadable("its usage cannot be read"))?;
        let reserve = RESERVE.0.saturating_mul(u64::try_from(volumes).unwrap_or(u64::MAX));
        let reserve = Bytes(reserve.min(RESERVE_MAX.of(lv.size).0));
        let blocks = lv.size.0 / chunk.0.max(1);
        Ok(Pool { size: lv.size, data_used, metadata_used, metadata_size, health: lv.health, blocks, reserve })
    }

    async fn clear_unfinished(&self) -> Result<(), VolumeError> {
        let all = self.lvm.volumes(&self.config.group).await?;
        for lv in &all {
            let is_unfinished = matches!(tags::entry(lv), Some(Entry::Unfinished(_)));
            if is_unfinished || tags::is_unfinished_snapshot(lv) {
                tracing::info!(volume = %lv.name, group = %self.config.group, "removed the remains of an unfinished operation");
                self.delete(&all, lv).await?;
            }
        }
        Ok(())
    }

    /// Deletes an unfinished volume, trash or a snapshot. None of them is in use, but an unfinished volume may still be mounted.
    /// The WAL volume is deleted before the data volume whose tags name it, so that no unreferenced WAL volume remains.
    async fn delete(&self, all: &[LogicalVolume], lv: &LogicalVolume) -> Result<(), VolumeError> {
        let pieces: Vec<_> = part_id::wal_volume_of(all, lv).into_iter().chain([lv]).collect();
        if let Some(Entry::Unfinished(id)) = tags::entry(lv) {
            self.ensure_unmounted(id, &pieces).await?;
        }
        for piece in pieces {
            self.lvm.remove(&piece.path()).await?;
        }
        Ok(())
    }

    fn volume_lock(&self, id: VolumeId) -> Arc<Mutex<()>> {
        // The mutex guards only a map of locks, so a panic in another thread cannot leave the map inconsistent.
        let mut changes = self.changes.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(changes.entry(id).or_default())
    }

    /// Reads the owner's tags from a logical volume, even if its WAL volume is missing.
    fn tags_of(&self, lv: &LogicalVolume, id: VolumeId) -> Result<VolumeTags, VolumeError> {
        let read = tags::read(lv, id, Path::new(""));
        read.map(|(volume, _)| volume.tags)
            .map_err(|Unreadable(why)| VolumeError::Unreadable { path: lv.path().device(), why })
    }

    fn size_of(&self, new: &NewVolume, pool: &Pool) -> Bytes {
        new.size.or(self.config.size_default).unwrap_or(pool.size)
    }
    fn path(&self, name: LvName) -> LvPath {
        LvPath { group: self.config.group.clone(), name }
    }
    fn pool_path(&self) -> PathBuf {
        PathBuf::from(self.path(self.config.pool.clone()).to_string())
    }
}

fn unusable(of: impl Into<PartId>, why: impl Into<String>) -> VolumeError {
    let (PartId { volume, part }, why) = (of.into(), why.into());
    let why = match part {
        Part::Data => why,
        Part::Wal => format!("its WAL volume: {why}"),
    };
    VolumeError::Unusable { id: volume, why }
}

fn create_dir(path: &Path) -> Result<(), VolumeError> {
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(0o755).create(path).map_err(VolumeError::io("make", path))
}
