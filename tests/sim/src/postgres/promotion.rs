//! Simulates the promotion of a standby, and the clean shutdown of a primary or a standby.

use crate::machine::{Mode, SyncNames};
use crate::wal::WalContent;
use crate::world::{PostgresEvent, World};
use pgstead_types::record::SyncSet;
use pgstead_types::report::{CleanStop, ClientAccess};
use pgstead_types::{Epoch, Incarnation, Timeline};
use std::collections::BTreeSet;
use std::time::Duration;

impl World {
    /// Prepares a standby for `pg_promote`: sets the sync set, holds clients, admits standbys and blocks skipped timeline numbers.
    pub(crate) fn prepare_promotion(
        &mut self,
        n: usize,
        epoch: Epoch,
        timeline: Timeline,
        set: &SyncSet,
        admitted: &BTreeSet<Incarnation>,
    ) {
        let Some((run, data)) = self.machines[n].live() else { return };
        run.sync =
            if set.members.is_empty() && set.needed == 0 { SyncNames::Alone } else { SyncNames::Set(set.clone()) };
        run.access = ClientAccess::Holding;
        run.read_only = false;
        run.serving = Some(epoch);
        run.admitted = admitted.clone();
        run.slots = admitted.clone();
        run.target_timeline = Some(timeline.0);
        let own = data.wal.timeline(data.wal.len());
        data.history_files.extend(own + 1..timeline.0);
        run.relaying = None;
        self.end_senders(n, |sender| sender.epoch == epoch);
    }

    pub(crate) fn promote(&mut self, n: usize) {
        if let Some(run) = self.machines[n].run.as_mut()
            && !run.promoting
        {
            run.promoting = true;
            let delay = self.rng.ms(10, 150);
            self.inner(delay, n, PostgresEvent::PromotionBegins);
        }
    }

    /// Starts the promotion. Postgres takes the first timeline after its own that has no history file, and writes that file.
    pub(super) fn begin_promotion(&mut self, n: usize) {
        if self.machines[n].is_replay_behind() {
            return self.inner(Duration::from_millis(50), n, PostgresEvent::PromotionBegins);
        }
        let Some((run, data)) = self.machines[n].live() else { return };
        if !run.postmaster || run.mode != Mode::Standby {
            return;
        }
        if data.wal.replays(run.replayed, data.flushed, run.max_connections) < data.flushed {
            self.say(format!(
                "{:<9} FATAL: recovery aborted because of insufficient parameter settings",
                World::member_name(n)
            ));
            return self.kill_postmaster(n);
        }
        let own = data.wal.timeline(data.wal.len());
        if run.recovery_target != own {
            let recovery_target = run.recovery_target;
            self.checks.break_rule(format!(
                "app-{} is promoted with a log of timeline {own} while it goes for {recovery_target}: its history would name that",
                n + 1
            ));
            return;
        }
        let mut timeline = own + 1;
        while data.history_files.contains(&timeline) {
            timeline += 1;
        }
        data.history_files.insert(timeline);
        run.target_timeline = Some(timeline);
        let delay = self.rng.ms(5, 80);
        self.inner(delay, n, PostgresEvent::PromotionEnds);
    }

    pub(super) fn end_promotion(&mut self, n: usize) {
        if self.machines[n].full {
            return self.panic(n);
        }
        let Some((run, data)) = self.machines[n].live() else { return };
        let Some(timeline) = run.target_timeline.filter(|_| run.postmaster) else { return };
        // The new timeline begins wherever replay has ended.
        data.wal.truncate(data.readable());
        data.damaged_at = None;
        let fork = data.wal.lsn(data.wal.len());
        if data.wal.max_connections(data.wal.len()) != run.max_connections {
            data.wal.write(timeline, WalContent::MaxConnections(run.max_connections));
        }
        let end_of_recovery = data.wal.write(timeline, WalContent::EndOfRecovery);
        data.flushed = data.wal.len();
        run.replayed = data.flushed;
        run.mode = Mode::Primary { timeline, fork, end_of_recovery };
        self.checks.promoted(n, timeline);
        self.touch(n);
    }

    pub(crate) fn stop_cleanly(&mut self, n: usize) {
        let Some(run) = self.machines[n].run.as_mut() else { return };
        if run.stopping {
            return;
        }
        run.stopping = true;
        if run.is_primary() && self.machines[n].full {
            return self.panic(n);
        }
        let Some((run, data)) = self.machines[n].live() else { return };
        if let Some(timeline) = run.timeline() {
            data.wal.write(timeline, WalContent::ShutdownCheckpoint);
            data.flushed = data.wal.len();
            self.break_waits(n);
            self.stream(n);
        }
        let delay = self.rng.ms(5, 60);
        self.inner(delay, n, PostgresEvent::StopTick);
    }

    /// Continues a clean shutdown. A primary exits only when every connected standby has flushed all its WAL.
    pub(super) fn continue_stopping(&mut self, n: usize) {
        let Some((run, data)) = self.machines[n].live() else { return };
        let end = data.flushed_lsn();
        if run.is_primary() && run.senders.values().any(|sender| sender.flushed.is_none_or(|at| at < end)) {
            self.inner(Duration::from_millis(20), n, PostgresEvent::StopTick);
            return;
        }
        let timeline = Timeline(data.wal.timeline(data.flushed));
        // The last flushed record of a primary is its shutdown checkpoint. The clean stop reports where that record begins.
        data.wal.truncate(data.flushed);
        data.clean = Some(CleanStop { timeline, checkpoint: data.wal.lsn(data.flushed.saturating_sub(1)) });
        self.end_processes(n);
    }

    /// Closes `pg_hba.conf` to clients, and terminates their sessions.
    pub(crate) fn hold_clients(&mut self, n: usize) {
        if let Some(run) = self.machines[n].run.as_mut() {
            run.access = ClientAccess::Holding;
        }
        self.break_waits(n);
    }
}
