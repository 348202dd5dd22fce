//! Rotates the LUKS keys of volumes, snapshots and trash. The newest key is added and tested before older keys are removed.
//! The tag with the key's number changes after the LUKS header, so an interrupted rotation is repeated.

use super::part_id::PartId;
use super::spawn_work::uncancellable;
use super::tags::Layout;
use super::{Inner, LvmDriver, luks, part_id, tags, unusable};
use crate::driver::{KeyStatus, VolumeError};
use crate::keys::Key;
use crate::volume::Part;
use crate::volume_names::Entry;
use pgstead_lvm::{LogicalVolume, LvName};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

/// A bound for loops over key slots. A LUKS header has fewer slots than this.
const SLOTS_MAX: usize = 32;

/// An encrypted logical volume in the pool.
struct Encrypted {
    name: LvName,
    /// Which volume this logical volume belongs to, and whether it holds the data or the WAL. For a snapshot, this identifies the origin.
    of: PartId,
    key: u32,
    role: Role,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    InUse,
    /// The volume is in the trash, or is inactive.
    Idle,
    /// The logical volume is a snapshot. It is made writable to change its LUKS key, and must be read-only again afterwards.
    Snapshot,
}

impl LvmDriver {
    /// Rotates at most one logical volume to the newest key. A volume whose rotation fails does not block the other volumes.
    pub(super) async fn maintain_keys(&self, headers: &Path) -> Result<KeyStatus, VolumeError> {
        let keys = self.inner.all_keys().await?;
        let (all, unread) = self.inner.encrypted().await?;
        let locked = self.inner.locked(&all, &keys).await?;
        let mut seen = KeyStatus { encrypted: all.len(), locked, ..KeyStatus::default() };
        let Some(newest) = keys.first() else { return Ok(seen) };
        seen.newest = Some(newest.number);
        for one in &all {
            if one.key == newest.number {
                continue;
            }
            if seen.changed {
                seen.pending += 1;
                continue;
            }
            let (inner, keys, name, of) = (Arc::clone(&self.inner), keys.clone(), one.name.clone(), one.of);
            match uncancellable(async move { inner.rotate_key(&name, of, &keys).await }).await {
                Ok(()) => seen.changed = true,
                Err(error) => {
                    seen.pending += 1;
                    seen.fails.push((one.name.to_string(), error));
                }
            }
        }
        if seen.pending == 0 && unread == 0 {
            seen.not_needed = keys[1..].iter().map(|key| key.path.clone()).collect();
        }
        if !seen.changed {
            let in_use = all.iter().filter(|one| one.role == Role::InUse);
            let volumes = in_use.map(|one| (one.of, one.name.clone(), one.key)).collect();
            let (inner, headers) = (Arc::clone(&self.inner), headers.to_path_buf());
            seen.headers_fail = uncancellable(async move { inner.save_headers(&headers, volumes).await }).await.err();
        }
        Ok(seen)
    }
}

impl Inner {
    /// Lists the encrypted logical volumes. Also counts pgstead's volumes with unreadable tags, which may need any of the keys.
    async fn encrypted(&self) -> Result<(Vec<Encrypted>, usize), VolumeError> {
        let (mut all, mut unread) = (Vec::new(), 0);
        let all_lvs = self.lvm.volumes(&self.config.group).await?;
        for one in &all_lvs {
            let id = match tags::read_encrypted(one) {
                Ok(None) => continue,
                Ok(Some((id, _))) => id,
                Err(_) => {
                    unread += 1;
                    continue;
                }
            };
            let role = |piece: &LogicalVolume| match tags::entry(one) {
                Some(Entry::Volume(_)) if piece.active => Role::InUse,
                Some(_) => Role::Idle,
                None => Role::Snapshot,
            };
            let wal = part_id::wal_volume_of(&all_lvs, one).map(|wal| (Part::Wal, wal));
            for (part, piece) in [(Part::Data, one)].into_iter().chain(wal) {
                match tags::read(piece, id, Path::new("")) {
                    Ok((_, Layout { key: Some(key), .. })) => {
                        let (name, of, role) = (piece.name.clone(), PartId { volume: id, part }, role(piece));
                        all.push(Encrypted { name, of, key, role });
                    }
                    Ok(_) => {}
                    Err(_) => unread += 1,
                }
            }
        }
        all.sort_by(|a, b| a.name.cmp(&b.name));
        Ok((all, unread))
    }

    /// Returns an error for each active volume that has no open dm-crypt mapping and that no key unlocks.
    async fn locked(&self, all: &[Encrypted], keys: &[Key]) -> Result<Vec<VolumeError>, VolumeError> {
        let mut locked = Vec::new();
        for one in all.iter().filter(|one| one.role == Role::InUse) {
            let device = self.path(one.name.clone()).device();
            if luks::find(luks::name(one.of)).await?.is_some() {
                continue;
            }
            match self.key_that_unlocks(&device, keys).await {
                Ok(Some(_)) => {}
                Ok(None) => locked.push(self.no_key(one.of, one.key)),
                // This volume's LUKS header is damaged, so no key can be tested. Report the error, and go on to check the other volumes.
                Err(error) => locked.push(error),
            }
        }
        Ok(locked)
    }

    async fn rotate_key(&self, name: &LvName, of: PartId, keys: &[Key]) -> Result<(), VolumeError> {
        let volume_lock = self.volume_lock(of.volume);
        let _guard = volume_lock.lock().await;
        let path = self.path(name.clone());
        // Read the volume again under its lock, because it may have been replaced or removed meanwhile.
        let Some(Encrypted { key: had, role, .. }) =
            self.encrypted().await?.0.into_iter().find(|one| one.name == *name)
        else {
            return Ok(());
        };
        let Some(lv) = self.lvm.volume(&path).await? else { return Ok(()) };
        let newest = &keys[0];
        if had == newest.number {
            return Ok(());
        }
        if lv.read_only {
            self.lvm.set_writable(&path, true).await?;
        }
        if !lv.active {
            self.lvm.activate(&path).await?;
        }
        let changed = self.change_key(&lv, of, had, keys).await;
        // Deactivate an unused volume, and make a snapshot read-only again, before updating the tag with the key's number. That tag marks
        // the key rotation as done.
        if role != Role::InUse {
            self.lvm.deactivate(&path).await?;
        }
        if role == Role::Snapshot {
            self.lvm.set_writable(&path, false).await?;
        }
        changed?;
        let tag = |number| BTreeSet::from([tags::key_tag(number)]);
        self.lvm.change_tags(&path, &tag(newest.number), &tag(had)).await?;
        tracing::info!(volume = %name, key = newest.number, "an encrypted volume has a new key");
        Ok(())
    }

    /// Adds the newest key to a LUKS header and removes the older keys. No key is removed before the newest key has unlocked the header.
    async fn change_key(&self, lv: &LogicalVolume, id: PartId, had: u32, keys: &[Key]) -> Result<(), VolumeError> {
        let device = lv.path().device();
        let [newest, older @ ..] = keys else { return Ok(()) };
        let slot = match luks::slot_of(&device, newest).await? {
            Some(slot) => slot,
            None => {
                let with = self.key_that_unlocks(&device, older).await?.ok_or_else(|| self.no_key(id, had))?;
                luks::add_key(&device, with, newest).await?;
                let slot = luks::slot_of(&device, newest).await?;
                slot.ok_or_else(|| {
                    unusable(id, "it was given a new key, which does not open it; it keeps its old key")
                })?
            }
        };
        for key in older {
            // Repeat until the old key unlocks no other LUKS key slot, because a header may hold the same key in several slots.
            for _ in 0..SLOTS_MAX {
                match luks::slot_of(&device, key).await? {
                    Some(old) if old != slot => luks::kill_slot(&device, newest, old).await?,
                    _ => break,
                }
            }
        }
        Ok(())
    }

    async fn key_that_unlocks<'a>(&self, device: &Path, keys: &'a [Key]) -> Result<Option<&'a Key>, VolumeError> {
        for key in keys {
            if luks::slot_of(device, key).await?.is_some() {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }
}
