//! Opens and closes encrypted volumes. The mounted device is a dm-crypt mapping on the logical volume, named after the volume's id.
//! The driver asks the kernel whether a mapping exists and on which device, so it reuses a mapping that a dead daemon left open.

use super::data_and_wal_parts::VolumePart;
use super::part_id::PartId;
use super::spawn_work::blocking;
use super::tags::Layout;
use super::{Inner, LvmPoolError, filesystem, luks, tags, unusable};
use crate::driver::VolumeError;
use crate::keys::{Key, KeyDirectory};
use pgstead_lvm::program;
use pgstead_types::{Bytes, VolumeId};
use std::fs::File;
use std::path::{Path, PathBuf};

/// The device to mount for a volume: the dm-crypt mapping if the volume is encrypted, and otherwise the logical volume.
pub(super) struct Attached {
    pub device: PathBuf,
    pub number: (u32, u32),
}

impl Layout {
    /// Returns the bytes of the logical volume that the LUKS header takes from the file system.
    pub fn overhead(self) -> Bytes {
        if self.key.is_some() { luks::HEADER } else { Bytes(0) }
    }
    /// Returns the size of the logical volume that a file system of `size` needs.
    pub fn with_overhead(self, size: Bytes) -> Bytes {
        Bytes(size.0.saturating_add(self.overhead().0))
    }
}

impl Inner {
    /// Creates the first key of a pool that encrypts. No key is created if encrypted volumes exist already, because it could not unlock
    /// them.
    pub async fn open_keys(&self) -> Result<(), LvmPoolError> {
        let keys = self.keys().all()?;
        if !self.config.encrypts {
            return Ok(());
        }
        if program::find(luks::PROGRAM).is_none() {
            return Err(LvmPoolError::NoCryptsetup);
        }
        if !keys.is_empty() {
            return Ok(());
        }
        let all = self.lvm.volumes(&self.config.group).await?;
        if all.iter().any(|lv| !matches!(tags::read_encrypted(lv), Ok(None | Some((_, Layout { key: None, .. }))))) {
            tracing::error!(folder = %self.config.keys.display(), "the pool has encrypted volumes, but their keys are missing; put the keys back");
            return Ok(());
        }
        let made = self.keys().add()?;
        tracing::info!(key = %made.path.display(), "created the first key of an encrypted pool; keep a copy of it elsewhere");
        Ok(())
    }

    pub fn keys(&self) -> KeyDirectory {
        KeyDirectory::new(&self.config.keys)
    }

    /// Returns the newest key for a new volume, or `None` if the pool does not encrypt new volumes.
    pub async fn key_for_new(&self, id: VolumeId) -> Result<Option<Key>, VolumeError> {
        if !self.config.encrypts {
            return Ok(None);
        }
        let newest = self.all_keys().await?.into_iter().next();
        let none = || {
            let dir = self.config.keys.display();
            unusable(
                id,
                format!("its pool encrypts new volumes, and there is no key in {dir}; put the pool's keys back there"),
            )
        };
        newest.ok_or_else(none).map(Some)
    }

    pub async fn all_keys(&self) -> Result<Vec<Key>, VolumeError> {
        let keys = self.keys();
        blocking(move || Ok(keys.all()?)).await
    }

    /// Formats an unfinished volume with LUKS, opens it, and returns the device of the mapping.
    pub async fn make_encrypted(&self, made: &Path, id: PartId, key: &Key) -> Result<PathBuf, VolumeError> {
        luks::format(made, key).await?;
        let name = luks::name(id);
        // Close any dm-crypt mapping with the new volume's name first. An earlier volume with the same id may have left it open.
        self.close_mapping(id).await?;
        if !luks::open(made, key, &name).await? {
            return Err(unusable(id, "it was just encrypted, but its key does not open it"));
        }
        let mapping = luks::find(name).await?;
        mapping.map(|mapping| mapping.device).ok_or_else(|| not_listed(id))
    }

    /// Returns the device to mount for an active volume. Opens the dm-crypt mapping if the volume is encrypted and not open yet.
    pub async fn attach(&self, piece: &VolumePart) -> Result<Attached, VolumeError> {
        let VolumePart { lv, of: id, layout } = piece;
        let id = *id;
        let number = lv.device_number.ok_or_else(|| unusable(id, "it was activated but has no device"))?;
        let device = lv.path().device();
        let Some(number_of_key) = layout.key else { return Ok(Attached { device, number }) };
        let name = luks::name(id);
        match luks::find(name.clone()).await? {
            Some(found) if found.below.len() == 1 && found.below.contains(&number) => {
                return Ok(Attached { device: found.device, number: found.number });
            }
            Some(_) => {
                tracing::warn!(volume = %id, mapping = %name, "the open mapping with this volume's name is on another device; closing it");
                luks::close(&name).await?;
            }
            None => {}
        }
        for key in self.keys_in_order(number_of_key).await? {
            if luks::open(&device, &key, &name).await? {
                let found = luks::find(name).await?.ok_or_else(|| not_listed(id))?;
                return Ok(Attached { device: found.device, number: found.number });
            }
        }
        Err(self.no_key(id, number_of_key))
    }

    pub fn no_key(&self, id: impl Into<PartId>, number: u32) -> VolumeError {
        let (dir, file) = (self.config.keys.display(), self.keys().file(number));
        let why = format!(
            "it is encrypted, and no key in {dir} opens it; expected {} to hold its key; put that file back, \
             readable only by root (mode 0600). The volume was not changed",
            file.display()
        );
        unusable(id, why)
    }

    /// Returns all keys, beginning with key `number` from the volume's tag. That key is the right one except during a key rotation.
    async fn keys_in_order(&self, number: u32) -> Result<Vec<Key>, VolumeError> {
        let mut keys = self.all_keys().await?;
        keys.sort_by_key(|key| key.number != number);
        Ok(keys)
    }

    pub async fn close_mapping(&self, id: PartId) -> Result<(), VolumeError> {
        let name = luks::name(id);
        match luks::find(name.clone()).await? {
            Some(_) => luks::close(&name).await,
            None => Ok(()),
        }
    }

    /// Resizes the dm-crypt mapping to fill its logical volume, after the volume was extended.
    pub async fn fill_volume(&self, piece: &VolumePart, attached: &Path) -> Result<(), VolumeError> {
        let (lv, id, layout) = (&piece.lv, piece.of, piece.layout);
        let Some(number) = layout.key else { return Ok(()) };
        let (below, above) = (lv.path().device(), attached.to_path_buf());
        let fills = blocking(move || {
            let (below, above) = (filesystem::device_size(&below)?, filesystem::device_size(&above)?);
            Ok(layout.with_overhead(above) >= below)
        });
        if fills.await? {
            return Ok(());
        }
        let name = luks::name(id);
        for key in self.keys_in_order(number).await? {
            if luks::resize(&name, &key).await? {
                return Ok(());
            }
        }
        Err(self.no_key(id, number))
    }

    /// Syncs a volume's file system. LVM flushes a file system before a snapshot, but does not see one on a dm-crypt mapping.
    pub async fn sync_mounted(&self, piece: &VolumePart) -> Result<(), VolumeError> {
        let target = self.mount_point(piece.of);
        blocking(move || {
            if !filesystem::mounts()?.iter().any(|mounted| mounted.at == target) {
                return Ok(());
            }
            let dir = File::open(&target).map_err(VolumeError::io("open", &target))?;
            rustix::fs::syncfs(dir).map_err(|errno| VolumeError::io("sync", &target)(errno.into()))
        })
        .await
    }
}

fn not_listed(id: PartId) -> VolumeError {
    unusable(id, "it was opened with its key, but the kernel does not list it")
}
