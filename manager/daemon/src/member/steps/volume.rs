//! Creates and removes a member's volume.

use super::execute::{ExecuteError, Executor};
use super::keep_abandoned_data;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::{DataSeen, Upstream};
use pgstead_types::{Bytes, SnapshotId, VolumeId};
use pgstead_volumes::{
    Creation, Extension, Forking, Left, NewVolume, Owner, Part, Removal, Removed, ToFill, Volume, VolumeDriver,
    VolumeTags,
};

impl Executor<'_> {
    fn tags(&self) -> VolumeTags {
        VolumeTags { deployment: self.context.deployment, cluster: self.cluster.id, member: self.member }
    }

    pub(super) async fn create_volume(&self) -> Result<(), ExecuteError> {
        let owner = self.context.run_as.unwrap_or_else(pgstead_replication::RunAs::myself);
        let new = NewVolume {
            id: self.record()?.volume,
            tags: self.tags(),
            size: self.cluster.spec.volume_size.map(|size| size.0),
            wal_size: self.cluster.spec.wal_volume_size.map(|size| size.0),
            owner: Owner { uid: owner.uid, gid: owner.gid },
        };
        let forked = self.cluster.forked.as_ref().filter(|forked| forked.first == self.member);
        if let Some(forked) = forked.filter(|_| self.cluster.begins()) {
            return self.fork_volume(new, forked.snapshot).await;
        }
        // Use the seed snapshot only for a member that has never had complete data. An old snapshot must not stand in for data that was
        // lost.
        let seed = self.cluster.seed_of(self.record()?).filter(|_| self.notes.get().complete.is_none());
        if let Some(seed) = seed {
            match self.fork_volume(new.clone(), seed.snapshot).await {
                Ok(()) => return Ok(()),
                // The seed only saves time. The standby can copy all data from the leader instead.
                Err(error) => {
                    let why = crate::error_chain::chain(&error);
                    tracing::info!(cluster = %self.cluster.spec.name, member = %self.member, %why, "is copied from the leader: its initial data cannot be used");
                }
            }
        }
        if let Some(seed) = self.cluster.restoring().and_then(|from| from.snapshot).filter(|_| self.is_leader()) {
            match self.fork_for_restore(new.clone(), seed.snapshot).await {
                Ok(()) => return Ok(()),
                Err(error) => self.warn_of_snapshot(&crate::error_chain::chain(&error)),
            }
        }
        let class = self.cluster.spec.storage_class.as_deref();
        let pool = self.context.storage.for_new(new.id, class).await?.map_err(ExecuteError::VolumeRefused)?;
        match pool.volumes.create(new).await? {
            Creation::Made(volume) | Creation::AlreadyThere(volume) => {
                self.fit_to_backup(&*pool.volumes, &volume).await
            }
            Creation::Refused(why) => Err(ExecuteError::VolumeRefused(why)),
        }
    }

    /// Enlarges a restored cluster's new volume to fit the backup. The backed-up cluster's volumes may have grown beyond the size in its
    /// spec, and a restore needs space for all the WAL to replay at once.
    async fn fit_to_backup(&self, driver: &dyn VolumeDriver, volume: &Volume) -> Result<(), ExecuteError> {
        let Some(from) = self.cluster.restored.as_ref().filter(|_| self.cluster.creating.is_some()) else {
            return Ok(());
        };
        let parts =
            [(Part::Data, volume.size, from.room()), (Part::Wal, volume.wal.as_ref().map(|wal| wal.size), from.wal)];
        for (part, size, needed) in parts {
            let wanted = Bytes(needed.0 + needed.0 / 3);
            if size.is_some_and(|size| size < wanted)
                && let Extension::Refused(why) = driver.extend(volume.id, part, wanted).await?
            {
                return Err(ExecuteError::VolumeRefused(why));
            }
        }
        Ok(())
    }

    fn is_leader(&self) -> bool {
        self.cluster.leadership.leader() == Some(self.member)
    }

    pub(super) fn warn_of_snapshot(&self, why: &str) {
        tracing::warn!(cluster = %self.cluster.spec.name, member = %self.member, why, "the restore cannot begin with its snapshot");
    }

    async fn fork_for_restore(&self, new: NewVolume, from: SnapshotId) -> Result<(), ExecuteError> {
        let (id, storage) = (new.id, &self.context.storage);
        self.fork_volume(new, from).await?;
        match (storage.open(id).await?, storage.home(id)) {
            (Some(volume), Some(pool)) => self.fit_to_backup(&*pool.volumes, &volume).await,
            _ => Ok(()),
        }
    }

    async fn fork_volume(&self, new: NewVolume, from: SnapshotId) -> Result<(), ExecuteError> {
        let (id, tags) = (new.id, new.tags);
        let pool = self.context.storage.for_fork(id, from).await?.ok_or(ExecuteError::NoSnapshot(from))?;
        let volumes = &pool.volumes;
        match volumes.fork(new, from).await? {
            Forking::Made(_) | Forking::AlreadyThere(_) => {}
            Forking::ToFill(ToFill { from, into }) => {
                let _turn = pool.copy_turn().await;
                let free = volumes.usage().await?.free;
                let progress = |percent: u8| self.reports.progress(self.member, percent);
                if let Err(error) = pgstead_replication::copy_directory(&from, &into, free, &progress).await {
                    // Remove the fork's partly copied volume. It is useless, and takes space from the pool's other volumes.
                    volumes.remove(id, &tags, Removal::Hard).await?;
                    return Err(error.into());
                }
                volumes.finish_fork(id).await?;
            }
            Forking::NoSnapshot => return Err(ExecuteError::NoSnapshot(from)),
            Forking::Refused(why) => return Err(ExecuteError::VolumeRefused(why)),
        }
        // Remove the snapshot if it was taken only for this fork. If that fails, the snapshot expires later.
        pool.discard_used(from).await;
        Ok(())
    }

    pub(super) async fn remove_volume(&mut self) -> Result<(), ExecuteError> {
        self.instance.release_guard().await?;
        let volume = self.record()?.volume;
        if !self.cluster.lifecycle.is_deleting() {
            self.check_nothing_kept(volume).await?;
        }
        // Removing the volume also removes its snapshots, so wait for any fork that still needs one.
        let record = self.context.consensus.record();
        let of_it = |fork: &&ClusterRecord| fork.forked.as_ref().is_some_and(|forked| forked.member == self.member);
        if let Some(fork) = record.clusters.values().find(|fork| fork.is_being_forked() && of_it(fork)) {
            return Err(ExecuteError::ForkUnderWay(fork.spec.name.clone()));
        }
        if self.cluster.members.contains_key(&self.member) && !self.cluster.lifecycle.is_deleting() {
            self.check_may_rebuild().await?;
            self.note(|noted| noted.deletes_volume = true)?;
        }
        self.delete(volume).await
    }

    async fn delete(&self, volume: VolumeId) -> Result<(), ExecuteError> {
        match self.context.storage.remove_volume(volume, &self.tags(), Removal::Hard).await? {
            Removed::Refused(why) => Err(ExecuteError::VolumeRefused(why)),
            Removed::NotThere | Removed::SetAside | Removed::Deleted => Ok(()),
        }
    }

    /// The last check before a rebuild deletes a member's data. This node's record may be old, so the leader itself must accept a login of
    /// this epoch. The controller's permission must still stand after that.
    async fn check_may_rebuild(&self) -> Result<(), ExecuteError> {
        let leader = self.cluster.leadership.leader().filter(|leader| *leader != self.member);
        let source = self.source(Upstream::of(leader.ok_or(ExecuteError::Overtaken)?, self.cluster.epoch))?;
        self.instance.check_admission(&source).await.map_err(ExecuteError::NoSource)?;
        let record = self.context.consensus.record();
        let task = |cluster: &ClusterRecord| cluster.member_operation(self.member);
        match record.clusters.get(&self.cluster.id).and_then(task) {
            Some(now) if Some(now) == task(self.cluster) => Ok(()),
            _ => Err(ExecuteError::AnotherVolume),
        }
    }

    /// Removes what an interrupted deletion for a rebuild has left. The new volume has the same id.
    pub(super) async fn finish_deletion(&mut self) -> Result<(), ExecuteError> {
        let volume = self.record()?.volume;
        if self.notes.get().deletes_volume && self.context.storage.left_of(volume).await? == Left::Remains {
            self.delete(volume).await?;
        }
        self.note(|noted| noted.deletes_volume = false)
    }

    /// Checks again, just before the removal, that the volume has no abandoned data. Its file system may have been mounted since the last
    /// observation.
    async fn check_nothing_kept(&self, volume: VolumeId) -> Result<(), ExecuteError> {
        let Some(volume) = self.context.storage.open(volume).await? else { return Ok(()) };
        let data_dir = self.instance.config().data_dir.clone();
        let own = match self.instance.data_seen(self.cluster.system_identifier.as_deref()).await {
            DataSeen::Present(identity) => {
                let marks = self.wal.marks().filter(|marks| marks.incarnation == identity.incarnation);
                self.cluster.is_abandoned(identity.incarnation)
                    || marks.is_some_and(|it| it.lost_in(self.cluster).is_some())
            }
            DataSeen::Foreign { .. } => true,
            DataSeen::Absent | DataSeen::Partial | DataSeen::Lost { .. } => false,
        };
        let kept = self.instance.abandoned_incarnations()?;
        self.instance.release_guard().await?;
        match keep_abandoned_data::is_on_volume(&volume.path, &data_dir) && kept.is_empty() && !own {
            true => Ok(()),
            false => Err(ExecuteError::AnotherVolume),
        }
    }
}
