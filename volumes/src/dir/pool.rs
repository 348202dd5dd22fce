//! Checks a directory pool, and creates, lists and removes its volumes. All calls block, so `DirDriver` runs them on blocking threads. A
//! lock on the directory ensures that only one process uses the pool.

use super::DirConfig;
use super::delete::{self, Progress};
use super::layout::{self, DATA, Unreadable, sync_dir, trash_name, unfinished_name, volume_name};
use crate::directory_access;
use crate::driver::{Creation, Inventory, Stray, StrayKind, Usage, VolumeError};
use crate::volume::{NewVolume, Owner, Refusal, Volume, VolumeTags};
use crate::volume_names::Entry;
use pgstead_types::storage::PoolState;
use pgstead_types::{Bytes, VolumeId, WallTime};
use rustix::fs::statvfs;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// Why a directory cannot be used as a pool. The messages are written for the operator.
#[derive(Debug, thiserror::Error)]
pub enum PoolError {
    #[error("the pool path {} is not absolute; expected one that begins with /", path.display())]
    NotAbsolute { path: PathBuf },
    #[error("the pool {} is not a directory; choose another path", path.display())]
    NotADirectory { path: PathBuf },
    #[error("the pool {} is not there and cannot be created; create it, or choose another path", path.display())]
    NotMade {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the pool {} is not writable; expected a directory that this user can write to", path.display())]
    NotWritable {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("every user may write to the pool {}; run chmod o-w on it, or choose another path", path.display())]
    WorldWritable { path: PathBuf },
    #[error("another process is already using the pool {}; expected one pool per node", path.display())]
    InUse { path: PathBuf },
    #[error("an unfinished volume could not be removed from the pool {}", path.display())]
    NotCleared {
        path: PathBuf,
        #[source]
        source: Box<VolumeError>,
    },
}

#[derive(Debug)]
pub struct Pool {
    path: PathBuf,
    free_min: Bytes,
    /// Whether the file system supports reflinks, as xfs and btrfs usually do. Unset if the disk has been full since the pool was opened.
    shares_blocks: OnceLock<bool>,
    /// The open pool directory, with an exclusive `flock` that the kernel releases when the process exits.
    _lock: File,
    /// Held while directories are created or renamed in the pool. Deleting the trash does not need it.
    names: Mutex<()>,
}

/// The result of moving a volume into the trash.
pub enum Taken {
    /// The names of all trash directories of this volume, including those of earlier removals.
    Trash(Vec<String>),
    Refused(Refusal),
}

impl Pool {
    pub fn open(config: DirConfig) -> Result<Self, PoolError> {
        let path = config.path;
        if !path.is_absolute() {
            return Err(PoolError::NotAbsolute { path });
        }
        let found = match fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => DirBuilder::new()
                .recursive(true)
                .mode(0o755)
                .create(&path)
                .and_then(|()| fs::metadata(&path))
                .map_err(|source| PoolError::NotMade { path: path.clone(), source })?,
            Err(source) => return Err(PoolError::NotMade { path, source }),
            Ok(found) => found,
        };
        if !found.is_dir() {
            return Err(PoolError::NotADirectory { path });
        }
        if found.mode() & 0o002 != 0 {
            return Err(PoolError::WorldWritable { path });
        }
        let lock = lock(&path)?;
        let names = Mutex::new(());
        let pool = Self { path, free_min: config.free_min, shares_blocks: OnceLock::new(), _lock: lock, names };
        match pool.probe() {
            // A full pool must still open, so that it can be reported as full and volumes can be removed.
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {}
            Err(source) => return Err(PoolError::NotWritable { path: pool.path, source }),
            Ok(_) => {}
        }
        pool.clear_unfinished()
            .and_then(|()| pool.clear_snapshots())
            .map_err(|source| PoolError::NotCleared { path: pool.path.clone(), source: Box::new(source) })?;
        Ok(pool)
    }

    pub fn create(&self, new: &NewVolume) -> Result<Creation, VolumeError> {
        let _names = self.lock_names();
        if let Some(volume) = self.find(new.id)? {
            if volume.tags == new.tags {
                return Ok(Creation::AlreadyThere(volume));
            }
            return Ok(Creation::Refused(Refusal::other_tags(new.id, volume.tags, new.tags)));
        }
        if let Some(refusal) = self.refuses(new)? {
            return Ok(Creation::Refused(refusal));
        }
        let created = WallTime::now();
        self.begin(new, created)?;
        let path = self.path.join(volume_name(new.id));
        self.rename_to_final(&self.path.join(unfinished_name(new.id)), &path)?;
        Ok(Creation::Made(Volume {
            id: new.id,
            tags: new.tags,
            size: new.size,
            owner: new.owner,
            created,
            path: path.join(DATA),
            wal: None,
        }))
    }

    /// Creates a volume's directory under its temporary name, and returns the path of its data directory.
    pub(super) fn begin(&self, new: &NewVolume, created: WallTime) -> Result<PathBuf, VolumeError> {
        let unfinished = unfinished_name(new.id);
        self.delete_whole(&unfinished)?;
        let dir = self.path.join(&unfinished);
        let data = create_with_data_dir(&dir, new.owner)?;
        layout::write_tags(&dir, new, created)?;
        Ok(data)
    }

    pub(super) fn rename_to_final(&self, unfinished: &Path, path: &Path) -> Result<(), VolumeError> {
        fs::set_permissions(unfinished, Permissions::from_mode(0o755))
            .map_err(VolumeError::io("set the mode of", unfinished))?;
        sync_dir(&unfinished.join(DATA))?;
        sync_dir(unfinished)?;
        fs::rename(unfinished, path).map_err(VolumeError::io("rename to its final name", unfinished))?;
        sync_dir(&self.path) // Only now may anyone rely on it.
    }

    pub(super) fn shares_blocks(&self) -> bool {
        self.shares_blocks.get().copied().unwrap_or(false)
    }
    /// Tests whether the pool is writable and supports reflinks. The first successful result is cached.
    fn probe(&self) -> io::Result<bool> {
        match self.shares_blocks.get() {
            Some(known) => Ok(*known),
            None => probe_writing(&self.path).map(|shares| *self.shares_blocks.get_or_init(|| shares)),
        }
    }
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns `None` if the volume's directory does not exist, and an error if it exists but cannot be read as a volume.
    pub fn find(&self, id: VolumeId) -> Result<Option<Volume>, VolumeError> {
        let dir = self.path.join(volume_name(id));
        match fs::symlink_metadata(&dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(VolumeError::io("look at", dir)(source)),
            Ok(_) => {}
        }
        match layout::read_volume(&dir, id) {
            Ok(volume) => Ok(Some(volume)),
            Err(Unreadable(why)) => Err(VolumeError::Unreadable { path: dir, why }),
        }
    }

    pub fn list(&self) -> Result<Inventory, VolumeError> {
        let mut inventory = Inventory::default();
        for (name, entry) in self.entries()? {
            let path = self.path.join(name);
            let (id, kind) = match entry {
                Entry::Volume(id) => match layout::read_volume(&path, id) {
                    Ok(volume) => {
                        inventory.volumes.push(volume);
                        continue;
                    }
                    Err(Unreadable(why)) => (id, StrayKind::Unreadable { why }),
                },
                Entry::Unfinished(id) => (id, StrayKind::Unfinished),
                Entry::Trash(id) => {
                    let tags = layout::read_tags(&path, id).ok().map(|volume| volume.tags);
                    (id, StrayKind::SetAside { tags })
                }
            };
            inventory.strays.push(Stray { id, path, kind });
        }
        inventory.volumes.sort_by_key(|volume| volume.id);
        inventory.strays.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(inventory)
    }

    /// Renames the volume into the trash, if it exists, and returns all trash directories with its id.
    pub fn set_aside(&self, id: VolumeId, tags: &VolumeTags) -> Result<Taken, VolumeError> {
        let _names = self.lock_names();
        // Removing a volume also deletes an unfinished copy of a snapshot that would have become that volume.
        self.delete_whole(&unfinished_name(id))?;
        if let Some(volume) = self.find(id)? {
            if volume.tags != *tags {
                return Ok(Taken::Refused(Refusal::other_tags(id, volume.tags, *tags)));
            }
            let from = self.path.join(volume_name(id));
            let to = (1..).map(|number| self.path.join(trash_name(id, number))).find(|path| !path.exists());
            let to = to.expect("numbers do not run out before disks do");
            fs::rename(&from, to).map_err(VolumeError::io("set aside", &from))?;
            sync_dir(&self.path)?; // Before the first byte is deleted: a half-deleted volume must never be listed.
        }
        let mut trash = Vec::new();
        for (name, entry) in self.entries()? {
            if entry != Entry::Trash(id) {
                continue;
            }
            let dir = self.path.join(&name);
            match layout::read_tags(&dir, id) {
                Ok(volume) if volume.tags == *tags => {}
                Ok(volume) => return Ok(Taken::Refused(Refusal::other_tags(id, volume.tags, *tags))),
                // Finish deleting a trash directory that has neither a readable `volume.json` nor data. That file is deleted last, so an
                // earlier deletion was interrupted at its very end.
                Err(_) if !dir.join(DATA).exists() => {}
                Err(Unreadable(why)) => return Err(VolumeError::Unreadable { path: dir, why }),
            }
            trash.push(name);
        }
        Ok(Taken::Trash(trash))
    }

    pub fn delete_some(&self, name: &str, entries: usize) -> Result<Progress, VolumeError> {
        delete::delete_some(&self.path, name, DATA, entries)
    }

    pub fn usage(&self) -> Result<Usage, VolumeError> {
        // Retry the reflink test, which fails for as long as the disk is full.
        let _ = self.probe();
        let found = statvfs(&self.path).map_err(|errno| VolumeError::io("measure", &self.path)(errno.into()))?;
        let bytes = |blocks: u64| Bytes(blocks.saturating_mul(found.f_frsize));
        let (free, least) = (bytes(found.f_bavail), self.free_min);
        let said = || format!("{free} are free, expected at least {least}");
        let state = match free {
            free if free >= least => PoolState::Fine,
            free if free.0 >= least.0 / 4 => PoolState::NearlyFull { why: said() },
            free if free.0 >= least.0 / 16 => PoolState::Full { why: said() },
            _ => PoolState::Brimming { why: said() },
        };
        Ok(Usage {
            total: bytes(found.f_blocks),
            used: bytes(found.f_blocks.saturating_sub(found.f_bfree)),
            free,
            spare: free,
            metadata_used: None,
            ballast: super::ballast::size(&self.path),
            state,
        })
    }

    pub(super) fn refuses(&self, new: &NewVolume) -> Result<Option<Refusal>, VolumeError> {
        let free = self.usage()?.free;
        let needed = Bytes(self.free_min.0.saturating_add(new.size.unwrap_or_default().0));
        if free < needed {
            return Ok(Some(Refusal::TooFull { pool: self.path.clone(), free, needed }));
        }
        let blocked =
            directory_access::blocked_at(&self.path, new.owner).map_err(VolumeError::io("look above", &self.path))?;
        Ok(blocked.map(|blocked_at| Refusal::OwnerLockedOut {
            pool: self.path.clone(),
            uid: new.owner.uid,
            blocked_at,
        }))
    }

    /// Deletes unfinished volumes. No member has used them, because a volume is renamed before it is returned to the caller.
    fn clear_unfinished(&self) -> Result<(), VolumeError> {
        for (name, entry) in self.entries()? {
            if let Entry::Unfinished(id) = entry {
                tracing::info!(volume = %id, pool = %self.path.display(), "removed an unfinished volume");
                self.delete_whole(&name)?;
            }
        }
        Ok(())
    }

    pub(super) fn delete_whole(&self, name: &str) -> Result<(), VolumeError> {
        while self.delete_some(name, 1000)? == Progress::MoreLeft {}
        Ok(())
    }

    fn entries(&self) -> Result<Vec<(String, Entry)>, VolumeError> {
        let names = self.names()?.into_iter();
        Ok(names.filter_map(|name| layout::entry(&name).map(|entry| (name, entry))).collect())
    }

    pub(super) fn names(&self) -> Result<Vec<String>, VolumeError> {
        let fail = || VolumeError::io("list", &self.path);
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(fail())? {
            names.extend(entry.map_err(fail())?.file_name().into_string());
        }
        Ok(names)
    }

    pub(super) fn lock_names(&self) -> MutexGuard<'_, ()> {
        // The mutex guards names on disk and no data in memory, so poisoning can be ignored.
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn lock(path: &Path) -> Result<File, PoolError> {
    match directory_access::lock(path) {
        Ok(Some(file)) => Ok(file),
        Ok(None) => Err(PoolError::InUse { path: path.into() }),
        Err(source) => Err(PoolError::NotWritable { path: path.into(), source }),
    }
}

/// Writes a test file, and returns whether the file system supports reflinks. Permissions do not prove that a pool is writable: root passes
/// all checks, and the file system may be read-only or out of inodes.
fn probe_writing(pool: &Path) -> io::Result<bool> {
    let (probe, copy) = (pool.join(".probe"), pool.join(".probe-copy"));
    // The file must be too large to be stored inline in the metadata, because inline data is not shared.
    let written = fs::write(&probe, [b'p'; 8192]);
    let shared = File::create(&copy).and_then(|copy| Ok(rustix::fs::ioctl_ficlone(copy, File::open(&probe)?)?));
    let removed = fs::remove_file(&copy).and(fs::remove_file(&probe));
    written.and(removed)?;
    Ok(shared.is_ok())
}

fn create_dir(path: &Path, mode: u32) -> Result<(), VolumeError> {
    fs::create_dir(path).map_err(VolumeError::io("make", path))?;
    // Set the directory's mode in a separate call, because the umask would change a mode that is given to `mkdir`.
    fs::set_permissions(path, Permissions::from_mode(mode)).map_err(VolumeError::io("set the mode of", path))
}

/// Creates a volume's or snapshot's directory with an empty data directory that belongs to `owner`. Returns the data directory.
pub(super) fn create_with_data_dir(dir: &Path, owner: Owner) -> Result<PathBuf, VolumeError> {
    // Other users get no access until the volume is complete, because root copies files into it.
    create_dir(dir, 0o700)?;
    let data = dir.join(DATA);
    create_dir(&data, 0o700)?;
    chown(&data, Some(owner.uid), Some(owner.gid))
        .map_err(VolumeError::io("make the Postgres user the owner of the directory", &data))?;
    Ok(data)
}
