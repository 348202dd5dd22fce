//! Snapshots of volumes: thin, so that one takes a moment and no room, whatever the size; what is written to the volume later does.
//! LVM takes one at a time. Where the log is apart its snapshot comes after that of the data, and whoever knows what is in them says
//! whether the two fit: until then it is `newsnap-<id>`.

use super::tasks::blocking;
use super::{Inner, Pool, filesystem, part_of, tags, unusable};
use crate::driver::VolumeError;
use crate::snapshot::{Forking, NewSnapshot, SNAPSHOTS_MAX, SNAPSHOTS_OF_POOL_MAX, Snapshot, Snapshotted};
use crate::volume::{NewVolume, Refusal};
use pgstead_lvm::{LogicalVolume, LvName, SnapshotUse};
use pgstead_types::storage::PoolState;
use pgstead_types::{Bytes, SnapshotId, VolumeId, WallTime};
use std::collections::BTreeSet;
use std::path::Path;
use tags::{Log, Unreadable};

impl Inner {
    pub async fn snapshot(&self, new: &NewSnapshot) -> Result<Snapshotted, VolumeError> {
        let turn = self.turn(new.of);
        let _turn = turn.lock().await;
        let held = self.lvm.volumes(&self.config.group).await?;
        let name = tags::snapshot_name(new.id);
        if let Some(there) = held.iter().find(|volume| volume.name == name) {
            let found = self.read_snapshot(there, new.id)?;
            return match found.of == new.of {
                true => Ok(Snapshotted::AlreadyThere(found)),
                false => Err(unusable(new.of, format!("snapshot {} is a snapshot of volume {}", new.id, found.of))),
            };
        }
        let Some(found) = self.find(&held, new.of)? else { return Ok(Snapshotted::NotThere) };
        let unfinished = tags::unfinished_snapshot_name(new.id);
        if let Some(left) = held.iter().find(|held| held.name == unfinished && tags::is_unfinished_snapshot(held)) {
            self.delete(&held, left).await?;
        }
        let all: Vec<_> = held.iter().filter_map(tags::snapshot_entry).collect();
        if all.iter().filter(|(_, of)| *of == Some(new.of)).count() >= SNAPSHOTS_MAX {
            let whose = format!("volume {}", new.of);
            return Ok(Snapshotted::Refused(Refusal::TooManySnapshots { whose, limit: SNAPSHOTS_MAX }));
        }
        // Each log that is apart is one more for LVM's own metadata, which the limit is for.
        let is_apart = |held: &&LogicalVolume| tags::snapshot_entry(held).is_some() && tags::wal_of(held) != Ok(None);
        if all.len() + held.iter().filter(is_apart).count() >= SNAPSHOTS_OF_POOL_MAX {
            let whose = format!("the pool {}", self.pool_path().display());
            return Ok(Snapshotted::Refused(Refusal::TooManySnapshots { whose, limit: SNAPSHOTS_OF_POOL_MAX }));
        }
        let pool = self.pool_among(&held).await?;
        if let Some(refusal) = self.refuses_snapshot(&pool) {
            return Ok(Snapshotted::Refused(refusal));
        }
        let (created, wal_name) = (WallTime::now(), tags::snapshot_wal_name(new.id));
        let is_apart = found.wal.is_some();
        let (name, log) = match is_apart {
            true => (unfinished, Log::Apart(wal_name.clone())),
            false => (name, Log::Within),
        };
        let wal = found.wal.as_ref().map(|piece| (piece, wal_name, Log::Itself));
        // The data first: what it needs of the log is there before it is.
        for (piece, name, log) in [(&found.data, name.clone(), log)].into_iter().chain(wal) {
            self.sync_mounted(piece).await?;
            let tags = tags::written_snapshot(new, &found.volume, created, piece.layout, &log);
            if let Err(error) = self.copy(&piece.held, name, tags, SnapshotUse::Kept).await {
                // Half of one takes room until the next start.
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
        Ok(if is_apart { Snapshotted::ToCheck(made) } else { Snapshotted::Made(made) })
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

    /// What was to be checked is in order. Any other is whole when it is there.
    pub async fn finish_snapshot(&self, id: SnapshotId) -> Result<Snapshot, VolumeError> {
        let (path, unfinished) = (self.path(tags::snapshot_name(id)), self.path(tags::unfinished_snapshot_name(id)));
        if self.lvm.volume(&unfinished).await?.is_some_and(|held| tags::is_unfinished_snapshot(&held)) {
            self.lvm.rename(&unfinished, &path.name).await?;
        }
        let missing = || VolumeError::Unreadable { path: path.device(), why: "there is no such snapshot".to_string() };
        self.read_snapshot(&self.lvm.volume(&path).await?.ok_or_else(missing)?, id)
    }

    /// A writable snapshot of the snapshot, which has its name and its tags from the one change of LVM's metadata that makes it. With its
    /// log apart it gets its name when that is there as well.
    pub async fn fork(&self, new: &NewVolume, from: SnapshotId) -> Result<Forking, VolumeError> {
        let turn = self.turn(new.id);
        let _turn = turn.lock().await;
        let held = self.lvm.volumes(&self.config.group).await?;
        if let Some(there) = self.find(&held, new.id)? {
            if there.volume.tags != new.tags {
                return Ok(Forking::Refused(Refusal::other_tags(new.id, there.volume.tags, new.tags)));
            }
            self.ensure_reachable(&there).await?;
            return Ok(Forking::AlreadyThere(there.volume));
        }
        let origin = tags::snapshot_name(from);
        let Some(origin) = held.iter().find(|volume| volume.name == origin) else { return Ok(Forking::NoSnapshot) };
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
        let wal = match (wal, part_of::companion(&held, origin)) {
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
        let pool = self.pool_among(&held).await?;
        let size = Bytes(origin.size.0.saturating_sub(layout.overhead().0));
        let like = NewVolume { size: Some(size), wal_size: None, ..new.clone() };
        if let Some(refusal) = self.refuses(&like, &pool).await? {
            return Ok(Forking::Refused(refusal));
        }
        let written = |layout, log: Log| tags::written(new, WallTime::now(), layout, &log);
        let made = match wal {
            None => {
                let (name, tags) = (tags::volume_name(new.id), written(layout, Log::Within));
                self.copy(origin, name, tags, SnapshotUse::Written).await?;
                self.made_now(new.id).await?
            }
            Some(wal) => {
                self.clear_left(&held, new.id).await?;
                let (_, wal_layout) =
                    tags::read(wal, of, Path::new("")).map_err(|Unreadable(why)| unusable(new.id, why))?;
                let (name, wal_name) = (tags::unfinished_name(new.id), tags::free_wal_name(&held, new.id));
                let tags = written(layout, Log::Apart(wal_name.clone()));
                self.copy(origin, name, tags, SnapshotUse::Written).await?;
                self.copy(wal, wal_name, written(wal_layout, Log::Itself), SnapshotUse::Written).await?;
                self.give_name(new.id).await?
            }
        };
        self.ensure_reachable(&made).await?;
        Ok(Forking::Made(made.volume))
    }

    /// Every write after it copies what it keeps.
    fn refuses_snapshot(&self, pool: &Pool) -> Option<Refusal> {
        match pool.state() {
            PoolState::Fine => None,
            PoolState::NearlyFull { why }
            | PoolState::Full { why }
            | PoolState::Brimming { why }
            | PoolState::Unwell { why } => Some(Refusal::PoolUnwell { pool: self.pool_path(), why }),
        }
    }

    /// In the order in which they were taken. What cannot be read is left out, and left alone.
    pub async fn snapshots(&self) -> Result<Vec<Snapshot>, VolumeError> {
        Ok(self.snapshots_among(&self.lvm.volumes(&self.config.group).await?))
    }

    pub fn snapshots_among(&self, held: &[LogicalVolume]) -> Vec<Snapshot> {
        let read = |held| tags::snapshot_entry(held).and_then(|(id, _)| self.read_snapshot(held, id).ok());
        let mut all: Vec<Snapshot> = held.iter().filter_map(read).collect();
        all.sort_by_key(|snapshot| (snapshot.created, snapshot.id));
        all
    }

    /// Whether it was there. Also one that was never finished.
    pub async fn remove_snapshot(&self, id: SnapshotId) -> Result<bool, VolumeError> {
        let all = self.lvm.volumes(&self.config.group).await?;
        let names = [tags::snapshot_name(id), tags::unfinished_snapshot_name(id)];
        let Some(held) = all.iter().find(|held| names.contains(&held.name)) else { return Ok(false) };
        // Its tags are read for this alone: what has our name and not our tags is not ours to remove.
        self.read_snapshot(held, id)?;
        let pieces = part_of::companion(&all, held).into_iter().chain([held]);
        let devices: BTreeSet<_> = pieces.filter_map(|piece| piece.device_number).collect();
        let in_use =
            blocking(move || Ok(filesystem::mounts()?.into_iter().any(|mount| devices.contains(&mount.device_number))));
        if in_use.await? {
            let path = held.path().device();
            return Err(VolumeError::Unreadable {
                path,
                why: "it is mounted, but not by a process of ours".to_string(),
            });
        }
        // Cut short in between, what is left of it must not pass for a whole one.
        let mut held = held.clone();
        if part_of::companion(&all, &held).is_some() && held.name != names[1] {
            self.lvm.rename(&held.path(), &names[1]).await?;
            held.name = names[1].clone();
        }
        self.delete(&all, &held).await?;
        Ok(true)
    }

    /// Those of a volume that is deleted itself.
    pub async fn remove_snapshots_of(&self, id: VolumeId) -> Result<(), VolumeError> {
        for snapshot in self.snapshots().await? {
            if snapshot.of == id {
                self.remove_snapshot(snapshot.id).await?;
            }
        }
        Ok(())
    }

    fn read_snapshot(&self, held: &pgstead_lvm::LogicalVolume, id: SnapshotId) -> Result<Snapshot, VolumeError> {
        tags::read_snapshot(held, id)
            .map_err(|Unreadable(why)| VolumeError::Unreadable { path: held.path().device(), why })
    }
}
