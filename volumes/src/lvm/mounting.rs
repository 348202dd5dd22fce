//! Mounts each volume exactly once at its mount point, and verifies the mounted device in the kernel's mount table. A file system that has
//! shut down after an error is checked and remounted as soon as no process uses it.

use super::data_and_wal_parts::VolumePart;
use super::encryption::Attached;
use super::filesystem::{Check, FileSystemKind};
use super::part_id::PartId;
use super::spawn_work::blocking;
use super::{Inner, create_dir, filesystem, luks, unusable};
use crate::driver::VolumeError;
use crate::volume::Part;
use pgstead_lvm::{Health, LogicalVolume};
use pgstead_types::{Bytes, Tick, VolumeId};
use std::path::{Path, PathBuf};
use std::sync::PoisonError;
use std::time::Duration;

/// How long to wait for a device to be closed before mounting it. udev briefly opens a device after a writer closes it.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
const CLOSE_RETRY: Duration = Duration::from_millis(50);
/// How long to wait for a file system's health probe. A healthy file system answers within this time even under heavy writes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

impl Inner {
    /// Activates, unlocks, checks and mounts one part of a volume as needed. Returns the mounted device.
    pub async fn ensure_mounted(&self, piece: &VolumePart) -> Result<PathBuf, VolumeError> {
        let (of, path) = (piece.of, piece.lv.path());
        match &piece.lv.health {
            Health::Fine | Health::OutOfData => {}
            unhealthy => return Err(unusable(of, unhealthy.to_string())),
        }
        let mut piece = piece.clone();
        if piece.lv.device_number.is_none() {
            self.lvm.activate(&path).await?;
            let active = self.lvm.volume(&path).await?;
            piece.lv = active.ok_or_else(|| unusable(of, "it disappeared while it was being activated"))?;
        }
        let attached = self.attach(&piece).await?;
        let (Attached { device, number }, kind) = (&attached, piece.layout.file_system);
        let target = self.mount_point(of);
        let mounted = match is_mounted(device, *number, &target)? {
            Some(MountedAs::Writable) if self.has_stopped(of).await? => Some(MountedAs::Stopped),
            // A daemon died during the xfs check and left the volume mounted. No Postgres uses it yet, so unmount it and check again.
            Some(MountedAs::Writable) if kind == FileSystemKind::Xfs && self.is_unchecked(of) => {
                self.unmount(of).await?;
                None
            }
            found => found,
        };
        let was_shut_down = matches!(mounted, Some(MountedAs::Stopped));
        match mounted {
            Some(MountedAs::Writable) => {
                self.ensure_grown(&piece, device).await;
                return Ok(attached.device);
            }
            // The file system has stopped after an error, whose cause may be gone by now. Check and remount it as soon as no process uses
            // it.
            Some(MountedAs::Stopped) => {
                let said = "its file system takes no writes after an error";
                self.require_room_to_repair(of, said).await?;
                if let Err(error) = self.unmount(of).await {
                    return Err(unusable(of, format!("{said}, and is in use ({error})")));
                }
                tracing::warn!(volume = %of, "a file system has stopped after an error; checking and remounting it");
            }
            None => {}
        }
        self.await_closed(&piece, device).await?;
        match kind {
            FileSystemKind::Ext4 => {
                let (dirty, target) = (device.clone(), target.clone());
                let replay = move || create_dir(&target).and_then(|()| filesystem::replay_ext4(&dirty, &target));
                if blocking(replay).await? {
                    self.require_room_to_repair(of, "its file system has errors").await?;
                }
                filesystem::check(kind, device, Check::IfDirty).await?;
            }
            FileSystemKind::Xfs => self.ensure_replayed(of, device, was_shut_down).await?,
        }
        if let Err(error) = mount(kind, device, &target).await {
            // After a failed mount, force a full file system check and try again: the file system may be damaged although it is marked
            // clean.
            self.require_room_to_repair(of, &format!("it cannot be mounted ({error})")).await?;
            filesystem::check(kind, device, Check::Whole).await?;
            tracing::warn!(volume = %of, %error, "a volume could not be mounted at first; trying again");
            mount(kind, device, &target).await?;
        }
        tracing::info!(volume = %of, at = %target.display(), "mounted a volume");
        self.ensure_grown(&piece, device).await;
        Ok(attached.device)
    }

    /// A repair has no journal, so it must not begin where its writes would fail.
    async fn require_room_to_repair(&self, of: PartId, fault: &str) -> Result<(), VolumeError> {
        if self.pool().await?.free() == Bytes(0) {
            return Err(unusable(of, format!("{fault}, and its pool has no room to repair it")));
        }
        Ok(())
    }

    /// Probes whether a mounted file system has shut down. A probe that times out counts as healthy, because xfs blocks in a full pool and
    /// continues when there is space. No second probe starts while one is blocked, because each blocks a thread.
    async fn has_stopped(&self, id: PartId) -> Result<bool, VolumeError> {
        let asked = self.asked.lock().unwrap_or_else(PoisonError::into_inner).remove(&id);
        if let Some(asked) = asked.filter(|asked| !asked.is_finished()) {
            self.asked.lock().unwrap_or_else(PoisonError::into_inner).insert(id, asked);
            return Ok(false);
        }
        let target = self.mount_point(id);
        let mut asked = tokio::task::spawn_blocking(move || filesystem::has_stopped(&target));
        match tokio::time::timeout(PROBE_TIMEOUT, &mut asked).await {
            Ok(answer) => answer.map_err(VolumeError::Stopped)?,
            Err(_) => {
                tracing::warn!(volume = %id, waited = ?PROBE_TIMEOUT, "a file system does not answer; its device may be suspended (`dmsetup info`) or hung");
                self.asked.lock().unwrap_or_else(PoisonError::into_inner).insert(id, asked);
                Ok(false)
            }
        }
    }

    /// Waits until no other program has the unmounted device open. Scanners of new devices, such as udev, close it soon.
    /// A mount in another mount namespace keeps it open, and then the call fails.
    async fn await_closed(&self, piece: &VolumePart, device: &Path) -> Result<(), VolumeError> {
        let VolumePart { lv, of, layout } = piece;
        let begun = Tick::now();
        // LVM's "open" flag does not show whether an encrypted volume is in use, because its dm-crypt mapping always keeps it open. So test
        // whether anything, such as a mount, holds the mapping exclusively.
        let is_claimed = || luks::is_claimed(device);
        let mut open = if layout.key.is_some() { is_claimed()? } else { lv.open };
        while open {
            if Tick::now().since(begun) > CLOSE_TIMEOUT {
                let why = "its device is in use, but it is not mounted anywhere that this process can see; expected \
                     nothing else to use it";
                return Err(unusable(*of, why));
            }
            tokio::time::sleep(CLOSE_RETRY).await;
            open = match layout.key {
                Some(_) => is_claimed()?,
                None => self.lvm.volume(&lv.path()).await?.is_some_and(|lv| lv.open),
            };
        }
        Ok(())
    }

    /// Unmounts one part of a volume. The WAL volume is mounted inside the data volume, so it is unmounted first.
    async fn unmount(&self, of: PartId) -> Result<(), VolumeError> {
        let (wal, target) = (PartId { part: Part::Wal, ..of }, self.mount_point(of));
        let within = (of.part == Part::Data).then(|| self.mount_point(wal));
        blocking(move || {
            // Use the kernel's mount table, because a file system that has shut down cannot look up the inner mount point.
            let mounts = filesystem::mounts()?;
            let targets = within.into_iter().chain([target]);
            let mut mounted = targets.filter(|target| mounts.iter().any(|mounted| mounted.at == *target));
            mounted.try_for_each(|target| filesystem::unmount_from(&target).map(drop))
        })
        .await
    }

    /// Unmounts a volume and its WAL volume, closes their dm-crypt mappings, and deactivates their logical volumes.
    pub async fn ensure_unmounted(&self, id: VolumeId, lvs: &[&LogicalVolume]) -> Result<(), VolumeError> {
        for part in [Part::Wal, Part::Data] {
            let of = PartId { volume: id, part };
            self.unmount(of).await?;
            let (scratch, target) = (self.scratch(of), self.mount_point(of));
            blocking(move || {
                filesystem::unmount_from(&scratch)?;
                filesystem::remove_mount_point(&scratch)?;
                // Keep the WAL mount point. It is inside the data volume, which may be too full to create it again.
                if part == Part::Data { filesystem::remove_mount_point(&target) } else { Ok(()) }
            })
            .await?;
            self.close_mapping(of).await?;
            self.forget_unchecked(of)?;
        }
        for lv in lvs.iter().filter(|lv| lv.active) {
            self.lvm.deactivate(&lv.path()).await?;
        }
        Ok(())
    }
}

pub(super) async fn mount(kind: FileSystemKind, device: &Path, target: &Path) -> Result<(), VolumeError> {
    let (device, target) = (device.to_path_buf(), target.to_path_buf());
    blocking(move || {
        create_dir(&target)?;
        filesystem::mount_at(kind, &device, &target)
    })
    .await
}

/// Returns how the device is mounted at `target`, if at all. Fails if it is mounted elsewhere, or if another device is mounted at `target`.
fn is_mounted(device: &Path, number: (u32, u32), target: &Path) -> Result<Option<MountedAs>, VolumeError> {
    let mounts = filesystem::mounts()?;
    let here = mounts.iter().rev().find(|mounted| mounted.at == target);
    match here {
        Some(mounted) if mounted.device_number == number => {
            return Ok(Some(if mounted.read_only { MountedAs::Stopped } else { MountedAs::Writable }));
        }
        Some(mounted) => {
            return Err(VolumeError::OtherMounted {
                path: target.into(),
                device: device.into(),
                found: mounted.source.clone(),
            });
        }
        None => {}
    }
    match mounts.into_iter().find(|mounted| mounted.device_number == number) {
        Some(mounted) => {
            Err(VolumeError::MountedElsewhere { device: device.into(), at: mounted.at, path: target.into() })
        }
        None => Ok(None),
    }
}

enum MountedAs {
    Writable,
    /// The file system is read-only or has shut down after an error.
    Stopped,
}
