//! Gives a standby its data by a copy or a rewind, and keeps its old data until that has succeeded.

use super::execute::{ExecuteError, Executor};
use crate::member_state::durable_notes::{Keeping, NotedSnapshot};
use pgstead_replication::instance::{CloneProgress, Divergence, SafetyCopy, UpstreamSource};
use pgstead_types::report::Upstream;
use pgstead_types::report::wal_marks::LostWal;
use pgstead_types::{Bytes, Epoch, Incarnation, Lsn, MemberId, Position, SnapshotId, Tick};
use std::time::Duration;
use uuid::Uuid;

/// How long a copy waits for the head's Postgres to start, before the step shows an error.
const HEAD_START_TIME_MAX: Duration = Duration::from_secs(30);
const HEAD_ASKED_EVERY: Duration = Duration::from_millis(250);

impl Executor<'_> {
    /// An unfinished copy is kept for the next attempt, unless the pool needs its space.
    pub(super) async fn discard_partial(&self) -> Result<(), ExecuteError> {
        if self.spare_space().await? > Bytes(0) {
            self.instance.keep_unfinished_copy().await?;
        }
        self.instance.discard_partial().await?;
        Ok(())
    }

    /// A pool whose usage cannot be read counts as full.
    async fn spare_space(&self) -> Result<Bytes, ExecuteError> {
        Ok(match self.context.storage.home(self.record()?.volume) {
            Some(pool) => pool.volumes.usage().await.map_or(Bytes(0), |pool| pool.spare),
            None => Bytes(0),
        })
    }

    pub(super) async fn clone_data(&mut self, leader: MemberId, epoch: Epoch) -> Result<(), ExecuteError> {
        if self.take_announced_directory().await? {
            return Ok(());
        }
        let source = self.source(Upstream::of(leader, epoch))?;
        self.await_head(&source).await;
        self.await_source(&source).await?;
        self.note_lost_wal()?;
        self.set_old_data_aside().await?;
        let progress = |percent: u8| self.reports.progress(self.member, percent);
        let backups = &self.context.backups;
        backups.builds.try_build(&backups.nodes, self.instance, self.cluster, &source, &progress).await?;
        if !self.instance.has_unfinished_copy() {
            let rate_max = self.observe_copy_rate_max().await;
            self.notes.change(|noted| noted.copy_rate_max = rate_max).map_err(ExecuteError::Notes)?;
        }
        // This does nothing if the standby has just been restored completely from a repository.
        self.copy_from_nearest(&source, &progress).await
    }

    /// The record says when a leader runs, but not when a head does. The first copies from a new head begin while it still starts.
    async fn await_head(&self, source: &UpstreamSource) {
        let begun = Tick::now();
        while self.cluster.leadership.head().is_some()
            && Tick::now().since(begun) < HEAD_START_TIME_MAX
            && self.instance.check_admission(source).await.is_err_and(|error| error.may_be_starting())
        {
            tokio::time::sleep(HEAD_ASKED_EVERY).await;
        }
    }

    /// Old data is touched only once its replacement can begin. A broken line is no fault of the data.
    async fn await_source(&self, source: &UpstreamSource) -> Result<(), ExecuteError> {
        if self.notes.get().complete.is_none() {
            return Ok(());
        }
        self.instance.check_admission(source).await.map_err(ExecuteError::NoSource)
    }

    /// Before a rebuild, sets the member's old data directory aside if it is complete. It is kept at least until the new copy is complete.
    pub(super) async fn set_old_data_aside(&self) -> Result<(), ExecuteError> {
        let Some(old) = self.old_incarnation() else { return Ok(()) };
        let has_lost_wal = self.notes.get().lost.is_some_and(|lost| lost.incarnation == old.number);
        let is_abandoned = self.cluster.is_abandoned(old) || has_lost_wal;
        if self.instance.set_data_aside(is_abandoned.then_some(old)).await? && is_abandoned {
            tracing::warn!(member = %self.member, incarnation = %old, "the abandoned data is kept next to the new copy");
        }
        Ok(())
    }

    fn old_incarnation(&self) -> Option<Incarnation> {
        self.notes.get().complete.filter(|incarnation| *incarnation != self.instance.config().incarnation)
    }

    /// Notes the acknowledged WAL that the old data has, and that the leader lacks.
    fn note_lost_wal(&mut self) -> Result<(), ExecuteError> {
        let old = self.old_incarnation().filter(|old| !self.cluster.is_abandoned(*old));
        let Some(marks) = self.wal.marks().filter(|marks| Some(marks.incarnation) == old) else { return Ok(()) };
        let Some(range) = self.cluster.config().and_then(|it| marks.lacking_in(self.cluster, it)) else {
            return Ok(());
        };
        self.note(|noted| noted.lost = Some(LostWal { incarnation: marks.incarnation.number, range }))
    }

    pub(super) async fn rewind(&mut self, leader: MemberId, epoch: Epoch) -> Result<(), ExecuteError> {
        let source = self.source(Upstream::of(leader, epoch))?;
        self.await_source(&source).await?;
        // Without an estimate, the rewind goes ahead.
        if source.is_far && self.instance.is_copy_cheaper(&source).await.unwrap_or(false) {
            tracing::info!(cluster = %self.cluster.spec.name, member = %self.member, "is copied: a rewind would send more bytes");
            return self.clone_data(leader, epoch).await;
        }
        let timeline = self.cluster.config().map(|config| config.timeline).unwrap_or_default();
        // The agent orders a rewind only if the record shows that the histories diverge. So `pg_rewind`'s "no rewind required" is never
        // correct here.
        let recorded = self.cluster.promotion().map(|promotion| promotion.fork_lsn);
        let divergence = Divergence { timeline, fork: self.fork_from(timeline).or(recorded) };
        // `pg_rewind` changes the data in place, so keep a snapshot or a copy until the member streams again.
        let kept = self.keep_snapshot().await?;
        if !kept {
            self.keep_copy(&|percent: u8| self.reports.progress(self.member, percent)).await?;
            // Note that this rewind has no snapshot, so that a retry does not snapshot data that `pg_rewind` has already begun to change.
            self.note_kept(Keeping::Refused)?;
        }
        let progress = |percent: u8| self.reports.progress(self.member, percent);
        self.instance.rewind_from(&source, divergence, &progress).await?;
        Ok(())
    }

    /// Takes one snapshot of the volume per incarnation, before the rewind. Returns `false` if the storage cannot take one.
    async fn keep_snapshot(&mut self) -> Result<bool, ExecuteError> {
        let record = self.record()?.clone();
        let current = record.current();
        // Skip the snapshot that protects the data from a rewind if the data is already rewound (though perhaps not started), or if its
        // incarnation is unknown.
        let Some(old) = self.notes.get().complete.filter(|incarnation| *incarnation != current) else {
            return Ok(false);
        };
        let noted = self.notes.get().kept.filter(|kept| kept.incarnation == old);
        match noted.map(|kept| kept.state) {
            Some(Keeping::Taken) => return Ok(true),
            Some(Keeping::Refused) => return Ok(false),
            Some(Keeping::Begun) | None => {}
        }
        let id = noted.map_or_else(|| SnapshotId::from_uuid(Uuid::now_v7()), |kept| kept.id);
        let kept = NotedSnapshot { incarnation: old, id, state: Keeping::Begun };
        self.note(|notes| notes.kept = Some(kept))?;
        let taken = self.context.storage.keep_before_rewind(id, &record).await;
        if let Err(why) = &taken {
            let (cluster, why) = (&self.cluster.spec.name, crate::error_chain::chain(why));
            tracing::info!(%cluster, member = %self.member, %why, "no snapshot is taken before the rewind");
        }
        if taken.is_ok() {
            self.note_kept(Keeping::Taken)?;
        }
        Ok(taken.is_ok())
    }

    fn note_kept(&mut self, state: Keeping) -> Result<(), ExecuteError> {
        self.note(|notes| notes.kept = notes.kept.map(|kept| NotedSnapshot { state, ..kept }))
    }

    /// Makes a safety copy of the data directory before the rewind, if the pool has space for it.
    async fn keep_copy(&self, progress: CloneProgress<'_>) -> Result<(), ExecuteError> {
        let (cluster, member) = (&self.cluster.spec.name, self.member);
        let free = self.spare_space().await?;
        match self.instance.make_safety_copy(free, progress).await? {
            SafetyCopy::Made { bytes, shared } => {
                tracing::info!(%cluster, %member, bytes, shared, "a safety copy is made before the rewind");
            }
            SafetyCopy::AlreadyThere => {}
            // The pool has no space for a safety copy, and the leader's disk may hold the only other copy of this member's commits. Refuse
            // to rewind.
            SafetyCopy::NoRoom { needed, free } if self.leader_is_alone() => {
                return Err(ExecuteError::NoRoomBesideOne { needed: Bytes(needed), free: Bytes(free) });
            }
            SafetyCopy::NoRoom { needed, free } => {
                tracing::warn!(%cluster, %member, needed, free, "no room for a safety copy; rewinding without one");
            }
        }
        Ok(())
    }

    /// Whether the leader's epoch was confirmed without any standby. The leader may then have the only other copy of earlier commits.
    fn leader_is_alone(&self) -> bool {
        self.cluster.config().is_some_and(|config| config.commits_without_standby() && !config.asynchronous)
    }

    /// The LSN at which the leader's history diverges from this member's, judged by the WAL position in this member's last promise.
    fn fork_from(&self, leader: pgstead_types::Timeline) -> Option<Lsn> {
        let Position { timeline, lsn } = self.notes.get().answer?.position;
        let ancestry = self.cluster.ancestry(leader);
        ancestry.iter().find(|(number, shared)| *number == timeline && *shared < lsn).map(|(_, shared)| *shared)
    }
}
