//! Promotes a standby to primary, on exactly the timeline that the record has assigned.

use crate::atomic_files;
use crate::instance::clients::terminate::{Senders, end_senders};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::promotion_file::{Promoted, Promotion, StoredPromotion, promotion_path, save_promotion};
use crate::instance::handle::applied_config::{Admitted, DynamicConfig, SyncNames};
use crate::instance::handle::waiting_logins::is_standby_start;
use crate::instance::slots::member_slots::create_slots_sql;
use crate::instance::wal::end_of_wal;
use crate::instance::wal::timelines::{self, timeline_of_file};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::proc::ProcessId;
use pgstead_types::record::SyncSet;
use pgstead_types::report::ClientAccess;
use pgstead_types::{Epoch, Incarnation, Lsn, Position, Tick, Timeline};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a promotion may take. The agent asks for it when replay has ended, unless the state of replay is unknown.
const PROMOTE_TIME_MAX: Duration = Duration::from_secs(120);

impl Instance {
    /// Prepares a standby for promotion. Clients are rejected and disconnected. The epoch's standbys get slots and replication access, and
    /// commits will wait for `sync_set`. Placeholder history files make Postgres choose exactly `timeline`. No standby
    /// may be on a timeline before `oldest`.
    pub async fn prepare_promotion(
        &self,
        epoch: Epoch,
        timeline: Timeline,
        oldest: Timeline,
        sync_set: &SyncSet,
        admitted: &BTreeSet<Incarnation>,
    ) -> Result<(), InstanceError> {
        let _changing = self.changing.lock().await;
        let config = self.config();
        let is_locked = self.is_locked_standby().await;
        if !is_locked && !self.is_in_recovery().await? {
            return Err(InstanceError::NotAStandby);
        }
        if let Some(upstream) = self.applied().upstream() {
            return Err(InstanceError::NotCut { epoch: upstream.epoch });
        }
        let dynamic = DynamicConfig {
            read_only: false,
            access: ClientAccess::Holding,
            sync_names: SyncNames::Set(sync_set.clone()),
            admitted: Some(Admitted { epoch, incarnations: admitted.clone() }),
            upstream: None,
        };
        let position = match is_locked {
            true => self.load_for_locked_promotion(epoch, dynamic).await?,
            false => self.load_for_promotion(epoch, dynamic, admitted).await?,
        };
        let position = position.ok_or(InstanceError::StillReplaying)?;
        let own = position.timeline;
        let pg_wal = config.pg_wal();
        let existing = timelines::histories(&pg_wal).map_err(InstanceError::file("read", &pg_wal))?;
        if own >= timeline || existing.last().is_some_and(|newest| *newest >= timeline) {
            return Err(InstanceError::TimelineTooSmall {
                asked: timeline,
                own: existing.last().copied().unwrap_or(own).max(own),
            });
        }
        self.take_over_archive(position, timeline).await;
        // Create a history file for every lower timeline from `oldest` on, not only those above this member's own. A standby on an older timeline requests
        // each history file on the way, and a copied data directory lacks the old ones.
        on_disk("burn timelines in", &pg_wal.clone(), move || {
            let missing = |number: &Timeline| !existing.contains(number);
            let (beyond, before): (Vec<_>, Vec<_>) =
                (oldest.min(own).0.max(2)..timeline.0).map(Timeline).filter(missing).partition(|number| *number > own);
            for (numbers, parent) in [(before, Timeline(1)), (beyond, own)] {
                let paths: Vec<_> =
                    numbers.iter().map(|number| pg_wal.join(timelines::history_name(*number))).collect();
                atomic_files::create_identical(&paths, timelines::burned_history(parent).as_bytes(), config.owner())?;
            }
            Ok(())
        })
        .await
    }

    /// Loads the leader's configuration, ends the clients and the senders that it does not admit, and returns the end of the WAL.
    async fn load_for_promotion(
        &self,
        epoch: Epoch,
        dynamic: DynamicConfig,
        admitted: &BTreeSet<Incarnation>,
    ) -> Result<Option<Position>, InstanceError> {
        // Create the slots before `synchronized_standby_slots` names them, because Postgres refuses names of missing slots. If no slot is
        // free for a standby, that standby cannot stream, but the others still can.
        let slots = create_slots_sql(&self.config(), admitted);
        if !slots.is_empty() {
            let made = self.query_kept("make the slots", &slots).await.map(drop).map_err(InstanceError::from);
            made.or_else(InstanceError::without_slots)?;
        }
        let (sql, generation) = self.load_config_warm(dynamic).await?;
        self.end_clients(&sql).await?;
        // WAL senders survive a promotion, so terminate those of standbys that were not admitted in this epoch. `end_clients` has just
        // terminated their logins in progress.
        end_senders(&sql, Senders::AllBut(&Admitted { epoch, incarnations: admitted.clone() })).await?;
        self.note_seen(generation)?;
        let wal = end_of_wal::observe_wal(&sql).await?;
        self.keep(sql);
        let pg_wal = self.config().pg_wal();
        end_of_wal::position_of(&wal, &pg_wal).map_err(InstanceError::file("read", &pg_wal))
    }

    /// The same without a session. Postgres must have started without clients and senders, so that the reload need not refuse anybody.
    /// The leader makes its slots after the promotion, which releases the lock.
    async fn load_for_locked_promotion(
        &self,
        epoch: Epoch,
        dynamic: DynamicConfig,
    ) -> Result<Option<Position>, InstanceError> {
        let applied = self.applied();
        if applied.access() == ClientAccess::Open
            || applied.wanted.admitted.as_ref().is_some_and(|it| it.epoch != epoch)
        {
            self.stop_locked().await?;
            return Err(InstanceError::RestartsUnderLock);
        }
        let generation = self.write_config(dynamic, false).await?.generation;
        self.signal_reload().await?;
        self.note_seen(generation)?;
        Ok(self.scan_wal().await?.map(|(end, _)| end))
    }

    /// Asks for the promotion as `pg_ctl` does, and waits until recovery has ended.
    async fn promote_locked(&self, postmaster: ProcessId) -> Result<(), InstanceError> {
        let (config, begun) = (self.config(), Tick::now());
        let trigger = config.data_dir.join("promote");
        atomic_files::replace(&trigger, b"", config.owner(), atomic_files::Survives::Processes)
            .and_then(|()| postmaster.signal(Signal::USR1))
            .map_err(InstanceError::file("ask for a promotion with", &trigger))?;
        while postmaster.is_alive() && is_standby_start(&config) && Tick::now().since(begun) < PROMOTE_TIME_MAX {
            crate::slowness::pause(Duration::from_millis(2)).await;
        }
        Ok(())
    }

    /// Promotes the standby, and fences Postgres if it ends up on another timeline than `timeline`. If this promotion has already happened,
    /// it returns the same result at once.
    pub async fn promote(&self, epoch: Epoch, timeline: Timeline) -> Result<Promoted, InstanceError> {
        let _changing = self.changing.lock().await;
        let postmaster =
            self.guard_status().await?.and_then(|status| status.postmaster).ok_or(InstanceError::NotRunning)?;
        let is_locked = self.is_locked_standby().await;
        if is_locked || self.is_in_recovery().await? {
            let applied = self.applied();
            let prepared = applied.seen.as_ref() == Some(&applied.wanted)
                && applied.access() == ClientAccess::Holding
                && applied.wanted.admitted.as_ref().is_some_and(|admitted| admitted.epoch == epoch);
            if !prepared {
                return Err(InstanceError::NotPrepared { epoch });
            }
            // Save the epoch before promoting, so that a restarted daemon that finds a primary knows in which epoch it was promoted.
            save_promotion(&self.config(), &Promotion { epoch, timeline, postmaster, outcome: None })?;
            let asked = match is_locked {
                true => self.promote_locked(postmaster).await,
                false => {
                    self.query_kept("promote", "SELECT pg_promote(wait => false)").await.map(drop).map_err(Into::into)
                }
            };
            // Ignore the error of `pg_promote` if Postgres is a primary by now: a promotion from an earlier call has just finished.
            if asked.is_err() && self.is_in_recovery().await? {
                asked?;
            }
        }
        let begun = Tick::now();
        while self.is_in_recovery().await? {
            let waited = Tick::now().since(begun);
            if waited > PROMOTE_TIME_MAX {
                return self.fence_because(InstanceError::DidNotPromote { waited }).await;
            }
            crate::slowness::pause(Duration::from_millis(2)).await;
        }
        let doing = "ask for the timeline after a promotion";
        let text = "SELECT pg_walfile_name(pg_current_wal_insert_lsn()); SELECT pg_current_wal_flush_lsn()";
        let values = self.query_kept(doing, text).await?;
        let (Some(found), Some(flushed)) = (
            values.first().cloned().flatten().as_deref().and_then(timeline_of_file),
            values.get(1).cloned().flatten().and_then(|text| text.parse::<Lsn>().ok()),
        ) else {
            return Err(InstanceError::SqlAnswer { doing, answer: format!("{values:?}") });
        };
        if found != timeline {
            return self.fence_because(InstanceError::WrongTimeline { found, expected: timeline }).await;
        }
        match promotion_of(&self.config(), postmaster, timeline, flushed)? {
            Some(Promotion { epoch: noted, outcome: Some(outcome), .. }) if noted == epoch => Ok(outcome),
            _ => Err(InstanceError::NotPrepared { epoch }),
        }
    }

    async fn fence_because(&self, why: InstanceError) -> Result<Promoted, InstanceError> {
        match self.fence().await {
            Ok(()) => Err(why),
            Err(error) => Err(InstanceError::FenceFailed { why: why.to_string(), error: Box::new(error) }),
        }
    }
}

/// Reads the saved promotion of this postmaster, which is a primary on `timeline`. If the outcome is missing, for example because the
/// daemon was killed, it is computed and saved. `flushed` must have been read after the end of recovery.
pub(crate) fn promotion_of(
    config: &InstanceConfig,
    postmaster: ProcessId,
    timeline: Timeline,
    flushed: Lsn,
) -> Result<Option<Promotion>, InstanceError> {
    let path = promotion_path(config);
    let note: Option<StoredPromotion> = atomic_files::read_json(&path).map_err(InstanceError::file("read", &path))?;
    let Some(note) = note.filter(|note| note.postmaster == postmaster && note.timeline == timeline) else {
        return Ok(None);
    };
    let StoredPromotion { epoch, timeline, postmaster, outcome } = note;
    let mut promotion = Promotion { epoch, timeline, postmaster, outcome };
    if outcome.is_none() {
        let pg_wal = config.pg_wal();
        let fork = timelines::read_fork(&pg_wal, timeline).map_err(InstanceError::file("read", &pg_wal))?;
        let Some(fork) = fork else { return Ok(None) };
        let (parent, fork_lsn) = (fork.parent, fork.at);
        promotion.outcome = Some(Promoted { timeline, parent, fork_lsn, end_of_recovery: flushed });
        save_promotion(config, &promotion)?;
    }
    Ok(Some(promotion))
}
