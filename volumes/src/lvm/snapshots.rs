//! Thin snapshots and forks. A snapshot is fast and uses no space, whatever the volume's size, until the origin is written.
//! LVM cannot snapshot two volumes atomically, so a separate WAL volume is snapshotted after the data volume. The snapshot is then named
//! `newsnap-<id>` until the caller confirms that its data and WAL match.

use super::spawn_work::blocking;
use super::{Inner, Pool, filesystem, part_id, tags, unusable};
use crate::driver::VolumeError;
use crate::snapshot::{Forking, NewSnapshot, SNAPSHOTS_MAX, SNAPSHOTS_OF_POOL_MAX, Snapshot, Snapshotted};
use crate::volume::{NewVolume, Refusal};
use pgstead_lvm::{LogicalVolume, LvName, SnapshotUse};
use pgstead_types::storage::PoolState;
use pgstead_types::{Bytes, SnapshotId, VolumeId, WallTime};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use tags::{Unreadable, WalLocation};

/// A disk writes a few GB of dirty pages in this time. A hung one must not hold up the snapshot's own time limit.
const EARLY_SYNC_TIME_MAX: Duration = Duration::from_secs(30);

impl Inner {
    pub async fn snapshot(&self, new: &NewSnapshot) -> Result<Snapshotted, VolumeError> {
        let volume_lock = self.volume_lock(new.of);
        let _guard = volume_lock.lock().await;
        let all_lvs = self.lvm.volumes(&self.config.group).await?;
        let name = tags::snapshot_name(new.id);
        if let Some(there) = all_lvs.iter().find(|volume| volume.name == name) {
            let found = self.read_snapshot(there, new.id)?;
            return match found.of == new.of {
                true => Ok(Snapshotted::AlreadyThere(found)),
                false => Err(unusable(new.of, format!("snapshot {} is a snapshot of volume {}", new.id, found.of))),
            };
        }
        let Some(found) = self.find(&all_lvs, new.of)? else { return Ok(Snapshotted::NotThere) };
        let unfinished = tags::unfinished_snapshot_name(new.id);
        if let Some(left) = all_lvs.iter().find(|lv| lv.name == unfinished && tags::is_unfinished_snapshot(lv)) {
            self.delete(&all_lvs, left).await?;
        }
        let all: Vec<_> = all_lvs.iter().filter_map(tags::snapshot_entry).collect();
        if all.iter().filter(|(_, of)| *of == Some(new.of)).count() >= SNAPSHOTS_MAX {
            let whose = format!("volume {}", new.of);
            return Ok(Snapshotted::Refused(Refusal::TooManySnapshots { whose, limit: SNAPSHOTS_MAX }));
        }
        // Snapshots of WAL volumes also count towards the pool's limit on snapshots, because that limit keeps LVM's metadata area from
        // filling up.
        let has_wal_volume = |lv: &&LogicalVolume| tags::snapshot_entry(lv).is_some() && tags::wal_of(lv) != Ok(None);
        if all.len() + all_lvs.iter().filter(has_wal_volume).count() >= SNAPSHOTS_OF_POOL_MAX {
            let whose = format!("the pool {}", self.pool_path().display());
            return Ok(Snapshotted::Refused(Refusal::TooManySnapshots { whose, limit: SNAPSHOTS_OF_POOL_MAX }));
        }
        let pool = self.pool_among(&all_lvs).await?;
        if let Some(refusal) = self.refuses_snapshot(&pool) {
            return Ok(Snapshotted::Refused(refusal));
        }
        let (created, wal_name) = (WallTime::now(), tags::snapshot_wal_name(new.id));
        let has_wal_volume = found.wal.is_some();
        let (name, wal_location) = match has_wal_volume {
            true => (unfinished, WalLocation::Separate(wal_name.clone())),
            false => (name, WalLocation::WithData),
        };
        let wal = found.wal.as_ref().map(|piece| (piece, wal_name, WalLocation::IsWalVolume));
        // Snapshot the data first. The WAL that the data needs was written earlier, so the later WAL snapshot has it.
        for (piece, name, wal_location) in [(&found.data, name.clone(), wal_location)].into_iter().chain(wal) {
            if piece.layout.key.is_some() {
                self.sync_mounted(piece).await?;
            } else {
                // LVM stops all writers while it flushes, so little must be left to flush. A failed file system still gets its snapshot.
                let _is_synced = tokio::time::timeout(EARLY_SYNC_TIME_MAX, self.sync_mounted(piece)).await;
            }
            let tags = tags::for_snapshot(new, &found.volume, created, piece.layout, &wal_location);
            if let Err(error) = self.copy(&piece.lv, name, tags, SnapshotUse::Kept).await {
                // Remove the partial snapshot now, or it would use space until the daemon's next start.
                if let Err(error) = self.remove_snapshot(new.id).await {
                    tracing::warn!(snapshot = %new.id, %error, "cannot remove the remains of a failed snapshot");
                }
                return Err(error);
            }
        }
        let made = self.lvm.volume(&self.path(name)).await?;
        let made =
            made.ok_or_else(|| unusable(new.of, "LVM does not list the snapshot though it was made just now"))?;
        let made = self.read_snapshot(&made, new.id)?;
        Ok(if has_wal_volume { Snapshotted::ToCheck(made) } else { Snapshotted::Made(made) })
    }

    async fn copy(
        &self,
        of: &LogicalVolume,
        name: LvName,
        tags: BTreeSet<pgstead_lvm::Tag>,
        use_as: SnapshotUse,
    ) -> Result<(), VolumeError> {
        Ok(self.lvm.snapshot(&pgstead_lvm::Snapshot { of: of.path(), name, tags, use_as }).await?)
    }

    /// Gives a snapshot its final name after the caller has checked its WAL. A snapshot without a WAL volume has that name already.
    pub async fn finish_snapshot(&self, id: SnapshotId) -> Result<Snapshot, VolumeError> {
        let (path, unfinished) = (self.path(tags::snapshot_name(id)), self.path(tags::unfinished_snapshot_name(id)));
        if self.lvm.volume(&unfinished).await?.is_some_and(|lv| tags::is_unfinished_snapshot(&lv)) {
            self.lvm.rename(&unfinished, &path.name).await?;
        }
        let missing = || VolumeError::Unreadable { path: path.device(), why: "there is no such snapshot".to_string() };
        self.read_snapshot(&self.lvm.volume(&path).await?.ok_or_else(missing)?, id)
    }

    /// Creates a fork as a writable snapshot of the snapshot. One atomic `lvcreate` gives it its name and tags.
    /// A fork with a WAL volume gets its final name only when both logical volumes exist.
    pub async fn fork(&self, new: &NewVolume, from: SnapshotId) -> Result<Forking, VolumeError> {
        let volume_lock = self.volume_lock(new.id);
        let _guard = volume_lock.lock().await;
        let all_lvs = self.lvm.volumes(&self.config.group).await?;
        if let Some(there) = self.find(&all_lvs, new.id)? {
            if there.volume.tags != new.tags {
                return Ok(Forking::Refused(Refusal::other_tags(new.id, there.volume.tags, new.tags)));
            }
            self.ensure_all_mounted(&there).await?;
            return Ok(Forking::AlreadyThere(there.volume));
        }
        let origin = tags::snapshot_name(from);
        let Some(origin) = all_lvs.iter().find(|volume| volume.name == origin) else { return Ok(Forking::NoSnapshot) };
        let (of, owner, layout) = tags::read_snapshot_layout(origin, from)
            .map_err(|Unreadable(why)| VolumeError::Unreadable { path: origin.path().device(), why })?;
        if owner != new.owner {
            let why = format!(
                "snapshot {from} is from a volume owned by user {}:{}, expected {}:{}: Postgres could not read its \
                 files",
                owner.uid, owner.gid, new.owner.uid, new.owner.gid
            );
            return Err(unusable(new.id, why));
        }
        let wal = tags::wal_of(origin).map_err(|Unreadable(why)| unusable(new.id, why))?;
        let wal = match (wal, part_id::wal_volume_of(&all_lvs, origin)) {
            (None, _) => None,
            (Some(_), Some(wal)) => Some(wal),
            (Some(name), None) => {
                let why = format!(
                    "snapshot {from} has lost its log (WAL), which was in {name}, and is unusable without it; \
                     remove the snapshot"
                );
                return Err(unusable(new.id, why));
            }
        };
        let pool = self.pool_among(&all_lvs).await?;
        let size = Bytes(origin.size.0.saturating_sub(layout.overhead().0));
        let like = NewVolume { size: Some(size), wal_size: None, ..new.clone() };
        if let Some(refusal) = self.refuses(&like, &pool).await? {
            return Ok(Forking::Refused(refusal));
        }
        let written = |layout, wal_location: WalLocation| tags::for_volume(new, WallTime::now(), layout, &wal_location);
        let made = match wal {
            None => {
                let (name, tags) = (tags::volume_name(new.id), written(layout, WalLocation::WithData));
                self.copy(origin, name, tags, SnapshotUse::Written).await?;
                self.find_created(new.id).await?
            }
            Some(wal) => {
                self.delete_unfinished(&all_lvs, new.id).await?;
                let (_, wal_layout) =
                    tags::read(wal, of, Path::new("")).map_err(|Unreadable(why)| unusable(new.id, why))?;
                let (name, wal_name) = (tags::unfinished_name(new.id), tags::free_wal_name(&all_lvs, new.id));
                let tags = written(layout, WalLocation::Separate(wal_name.clone()));
                self.copy(origin, name, tags, SnapshotUse::Written).await?;
                self.copy(wal, wal_name, written(wal_layout, WalLocation::IsWalVolume), SnapshotUse::Written).await?;
                self.rename_to_final(new.id).await?
            }
        };
        self.ensure_all_mounted(&made).await?;
        Ok(Forking::Made(made.volume))
    }

    /// Refuses a snapshot if the pool is nearly full or unhealthy. After a snapshot, every overwrite of the origin needs new blocks.
    fn refuses_snapshot(&self, pool: &Pool) -> Option<Refusal> {
        match pool.state() {
            PoolState::Fine => None,
            PoolState::NearlyFull { why }
            | PoolState::Full { why }
            | PoolState::Brimming { why }
            | PoolState::Unwell { why } => Some(Refusal::PoolUnwell { pool: self.pool_path(), why }),
        }
    }

    /// Lists the snapshots, oldest first. Snapshots with unreadable tags are skipped and not touched.
    pub async fn snapshots(&self) -> Result<Vec<Snapshot>, VolumeError> {
        Ok(self.snapshots_among(&self.lvm.volumes(&self.config.group).await?))
    }

    pub fn snapshots_among(&self, all_lvs: &[LogicalVolume]) -> Vec<Snapshot> {
        let read = |lv| tags::snapshot_entry(lv).and_then(|(id, _)| self.read_snapshot(lv, id).ok());
        let mut all: Vec<Snapshot> = all_lvs.iter().filter_map(read).collect();
        all.sort_by_key(|snapshot| (snapshot.created, snapshot.id));
        all
    }

    /// Deletes a finished or unfinished snapshot, and returns whether it existed.
    pub async fn remove_snapshot(&self, id: SnapshotId) -> Result<bool, VolumeError> {
        let all = self.lvm.volumes(&self.config.group).await?;
        let names = [tags::snapshot_name(id), tags::unfinished_snapshot_name(id)];
        let Some(lv) = all.iter().find(|lv| names.contains(&lv.name)) else { return Ok(false) };
        // Fail here if the snapshot's tags cannot be read: a logical volume that has a snapshot's name but not pgstead's tags must not be
        // removed.
        self.read_snapshot(lv, id)?;
        let pieces = part_id::wal_volume_of(&all, lv).into_iter().chain([lv]);
        let devices: BTreeSet<_> = pieces.filter_map(|piece| piece.device_number).collect();
        let in_use =
            blocking(move || Ok(filesystem::mounts()?.into_iter().any(|mount| devices.contains(&mount.device_number))));
        if in_use.await? {
            let path = lv.path().device();
            return Err(VolumeError::Unreadable {
                path,
                why: "it is mounted, but not by a process of ours".to_string(),
            });
        }
        // Before deleting a snapshot and its WAL volume, give it the name of an unfinished snapshot. An interrupted removal then cannot
        // leave a snapshot that looks complete but has no WAL.
        let mut lv = lv.clone();
        if part_id::wal_volume_of(&all, &lv).is_some() && lv.name != names[1] {
            self.lvm.rename(&lv.path(), &names[1]).await?;
            lv.name = names[1].clone();
        }
        self.delete(&all, &lv).await?;
        Ok(true)
    }

    /// Deletes all snapshots of a volume that is being deleted.
    pub async fn remove_snapshots_of(&self, id: VolumeId) -> Result<(), VolumeError> {
        for snapshot in self.snapshots().await? {
            if snapshot.of == id {
                self.remove_snapshot(snapshot.id).await?;
            }
        }
        Ok(())
    }

    fn read_snapshot(&self, lv: &pgstead_lvm::LogicalVolume, id: SnapshotId) -> Result<Snapshot, VolumeError> {
        tags::read_snapshot(lv, id).map_err(|Unreadable(why)| VolumeError::Unreadable { path: lv.path().device(), why })
    }
}
