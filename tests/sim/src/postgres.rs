//! The simulated Postgres: flushes that take time, WAL senders and receivers, lagging replay, and backends that outlive their
//! postmaster until the guard kills them.

use crate::faults::FaultKind;
use crate::machine::{Mode, Receiver, Run, Sender, StandbyConfig, SyncNames};
use crate::wal::WalRecord;
use crate::world::{CLUSTER, Event, PostgresEvent, World};
use pgstead_types::report::{ClientAccess, Upstream};
use pgstead_types::{Epoch, Incarnation, Lsn, Position};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

mod promotion;
mod replay;

/// A message between a WAL sender and a WAL receiver.
#[derive(Clone, Debug)]
pub enum Message {
    Connect {
        incarnation: Incarnation,
        epoch: Epoch,
        at: Position,
        have: usize,
    },
    Accepted,
    Refused,
    Wal {
        from: usize,
        records: Vec<WalRecord>,
    },
    /// The standby's feedback: how far it has flushed and replayed.
    Flushed {
        flushed: Lsn,
        replayed: Lsn,
    },
    KeepAlive,
    Closed,
}

/// The simulated `wal_retrieve_retry_interval`.
const RETRY_MS: u64 = 50;
/// The simulated `wal_receiver_timeout` and `wal_sender_timeout`. It is longer than the real receiver's timeout, and shorter than the real
/// sender's.
const TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const KEEP_ALIVE: Duration = Duration::from_millis(500);

impl World {
    fn inner(&mut self, delay: Duration, node: usize, what: PostgresEvent) {
        if let Some(run) = self.machines[node].run.as_ref().map(|run| run.id) {
            self.after(delay, Event::Postgres { node, run, what });
        }
    }

    /// Sends a replication message. As with TCP, messages stay in order within one connection and direction.
    fn send(&mut self, from: usize, to: usize, connection: u64, message: Message) {
        let far = self.far_ms.get(&(from, to)).copied().unwrap_or(0);
        let way = self.rng.ms(far, far + 3);
        let earliest = self.arrivals.get(&(connection, to)).copied().unwrap_or_default();
        let time = (self.now + way).max(earliest);
        self.arrivals.insert((connection, to), time);
        self.at(time, Event::Wire { from, to, connection, message });
    }

    /// Starts a member's Postgres as a standby, which is the only way in which it ever starts.
    pub fn start_postgres(&mut self, n: usize, access: ClientAccess, alone: bool) -> bool {
        self.serial += 1;
        let id = self.serial;
        let max_connections = self.max_connections_at_start(n);
        let minor = self.record_of(n).clusters.get(&CLUSTER).map_or(0, |cluster| self.minor_at_start(cluster));
        let machine = &mut self.machines[n];
        let Some(data) = machine.disk.data.as_mut().filter(|data| data.complete) else { return false };
        if machine.run.is_some() {
            return true;
        }
        if machine.full {
            return false;
        }
        // Recovery takes a damaged record for the end of the WAL.
        if let Some(sound) = data.damaged_at.take() {
            data.wal.truncate(sound);
        }
        // History files beyond the target timeline are placeholders from promotions that did not happen, and are removed.
        let own = data.wal.timeline(data.wal.len());
        let recovery_target = own.max(data.newest_history);
        data.history_files.retain(|n| *n <= recovery_target);
        // Postgres syncs the whole data directory before crash recovery.
        data.flushed = data.wal.len();
        data.clean = None;
        machine.run = Some(Run {
            id,
            postmaster: true,
            hung: false,
            held: Vec::new(),
            mode: Mode::Recovering,
            access,
            read_only: false,
            stopping: false,
            promoting: false,
            flushing: None,
            lease: None,
            upstream: None,
            wanted: StandbyConfig::default(),
            seen: StandbyConfig::default(),
            pending: false,
            certificate: false,
            receiver: None,
            replayed: 0,
            is_replay_due: false,
            symptoms: Default::default(),
            has_received: false,
            max_connections,
            minor,
            recovered: false,
            recovery_target,
            relaying: None,
            serving: None,
            target_timeline: None,
            sync: if alone { SyncNames::Alone } else { SyncNames::Nobody },
            sync_before: Vec::new(),
            overridden: false,
            admitted: BTreeSet::new(),
            slots: BTreeSet::new(),
            senders: BTreeMap::new(),
            waits: VecDeque::new(),
        });
        let start = self.rng.ms(20, 150) + self.machines[n].recovery_time;
        self.inner(start, n, PostgresEvent::Consistent);
        self.inner(KEEP_ALIVE, n, PostgresEvent::KeepAlive);
        true
    }

    /// Kills the postmaster. Its children keep running until the guard notices and kills them.
    pub fn kill_postmaster(&mut self, n: usize) {
        let Some(run) = self.machines[n].run.as_mut() else { return };
        if !run.postmaster {
            return;
        }
        run.postmaster = false;
        let guard = if self.rng.chance(20) { self.rng.ms(500, 2500) } else { self.rng.ms(1, 40) };
        self.inner(guard, n, PostgresEvent::Fenced);
        self.touch(n);
    }

    /// Kills the guard. The parent-death signal then kills all processes of its Postgres within milliseconds.
    pub fn kill_guard(&mut self, n: usize) {
        let Some(run) = self.machines[n].run.as_mut() else { return };
        run.postmaster = false;
        let gone = self.rng.ms(1, 6);
        self.inner(gone, n, PostgresEvent::Fenced);
    }

    /// Postgres exits with a PANIC, because a write to the WAL has failed.
    fn panic(&mut self, n: usize) {
        if let Some(data) = self.machines[n].disk.data.as_mut() {
            data.wal.truncate(data.flushed);
        }
        self.say(format!("{:<9} PANIC: could not write to its log: no space left", World::member_name(n)));
        self.kill_postmaster(n);
    }

    /// Defers an event for a hung Postgres until it resumes. Events that kill it are not deferred.
    pub(crate) fn hold_if_hung(&mut self, event: Event) -> Option<Event> {
        let node = match &event {
            // WAL senders keep sending keepalives while backends hang, and the guard keeps working too.
            Event::Postgres {
                what: PostgresEvent::Fenced | PostgresEvent::LeaseOver | PostgresEvent::KeepAlive,
                ..
            } => return Some(event),
            Event::Postgres { node, .. } => *node,
            Event::Wire { to, .. } | Event::ToPostgres { to, .. } => *to,
            _ => return Some(event),
        };
        match self.machines[node].run.as_mut().filter(|run| run.hung) {
            Some(run) => {
                run.held.push(event);
                None
            }
            None => Some(event),
        }
    }
    pub(crate) fn resume_postgres(&mut self, n: usize) {
        let Some(run) = self.machines[n].run.as_mut().filter(|run| run.hung) else { return };
        run.hung = false;
        for event in std::mem::take(&mut run.held) {
            self.at(self.now, event);
        }
        self.touch(n);
    }

    /// Ends all processes of Postgres. Written WAL survives in the kernel's cache, and the last unwritten records are lost.
    pub fn end_processes(&mut self, n: usize) {
        self.break_waits(n);
        let Some(run) = self.machines[n].run.take() else { return };
        self.machines[n].stopped_by_lease = false;
        if let Some(receiver) = &run.receiver
            && let Some(upstream) = self.member_at(receiver.upstream)
        {
            self.send(n, upstream, receiver.connection, Message::Closed);
        }
        for (connection, sender) in &run.senders {
            self.send(n, sender.to, *connection, Message::Closed);
        }
        let loss = self.rng.below(4) as usize;
        if let Some(data) = self.machines[n].disk.data.as_mut() {
            let kept = data.wal.len().saturating_sub(loss);
            if data.clean.is_none() {
                data.lose_after(kept);
            }
        }
        self.touch(n);
    }

    /// Cuts the power. Connections are not closed, and only synced WAL survives.
    pub fn lose_power(&mut self, n: usize) {
        self.machines[n].stopped_by_lease = false;
        self.machines[n].run = None;
        let Some(data) = self.machines[n].disk.data.as_mut() else { return };
        let lost = data.flushed < data.wal.len();
        data.lose_after(0);
        if lost {
            self.count_fault(FaultKind::UnsyncedWalLost);
        }
    }

    pub(crate) fn member_at(&self, upstream: Upstream) -> Option<usize> {
        (0..self.members).find(|n| crate::world::member_id(*n) == upstream.source())
    }

    /// Starts to flush the written WAL, unless a flush is already running.
    pub(crate) fn flush(&mut self, n: usize) {
        let machine = &self.machines[n];
        let (slow, full) = (machine.slow.max(machine.slow_volume), machine.full);
        let took = self.rng.ms(1, 4) * slow;
        let Some((run, data)) = self.machines[n].live() else { return };
        if full && data.flushed < data.wal.len() {
            return self.panic(n);
        }
        if run.flushing.is_none() && data.flushed < data.wal.len() {
            let upto = data.wal.len();
            run.flushing = Some(upto);
            self.inner(took, n, PostgresEvent::Flushed { upto });
        }
    }

    pub fn on_postgres(&mut self, n: usize, id: u64, what: PostgresEvent) {
        if self.machines[n].run.as_ref().is_none_or(|run| run.id != id) {
            return;
        }
        match what {
            PostgresEvent::Consistent => {
                if let Some(run) = self.machines[n].run.as_mut() {
                    run.mode = Mode::Standby;
                }
                let rest = if self.rng.chance(30) { self.rng.ms(200, 1500) } else { self.rng.ms(1, 60) };
                self.inner(rest, n, PostgresEvent::Recovered);
                self.touch(n);
            }
            PostgresEvent::Recovered => {
                if let Some((run, data)) = self.machines[n].live() {
                    run.recovered = true;
                    run.replayed = data.damaged_at.unwrap_or(data.wal.len());
                }
                self.touch(n);
            }
            PostgresEvent::StartReceiver => self.start_receiver(n),
            PostgresEvent::EndReceiver { connection } => {
                let current = self.machines[n].run.as_ref().and_then(|run| run.receiver.as_ref());
                if current.is_some_and(|receiver| receiver.connection == connection) {
                    self.end_receiver(n);
                }
            }
            PostgresEvent::Flushed { upto } => self.on_flushed(n, upto),
            PostgresEvent::Replay => self.replay(n),
            PostgresEvent::RecordReplayed => self.on_record_replayed(n),
            PostgresEvent::KeepAlive => self.keep_alive(n),
            PostgresEvent::PromotionBegins => self.begin_promotion(n),
            PostgresEvent::PromotionEnds => self.end_promotion(n),
            PostgresEvent::StopTick => self.continue_stopping(n),
            PostgresEvent::Fenced => self.end_processes(n),
            PostgresEvent::LeaseOver => self.on_lease_over(n),
        }
    }

    /// The node writes the standby's new upstream to its configuration. Postgres has not loaded it yet.
    pub(crate) fn begin_to_follow(&mut self, n: usize, upstream: Upstream) {
        if let Some(run) = self.machines[n].run.as_mut() {
            run.certificate = true;
            run.write_config(StandbyConfig { upstream: Some(upstream), relays: None });
        }
    }

    /// Postgres loads the new upstream, the node verifies that, and a WAL receiver starts soon.
    pub(crate) fn follow(&mut self, n: usize, upstream: Upstream) {
        if let Some(run) = self.machines[n].run.as_mut() {
            run.upstream = Some(upstream);
            run.slots.clear();
            run.note_config_loaded();
        }
        let delay = self.rng.ms(1, RETRY_MS);
        self.inner(delay, n, PostgresEvent::StartReceiver);
    }

    fn start_receiver(&mut self, n: usize) {
        self.serial += 1;
        let connection = self.serial;
        let now = self.own(n);
        if self.machines[n].is_replay_behind() {
            // Postgres connects only when it has replayed the WAL on its own disk.
            return self.inner(Duration::from_millis(RETRY_MS), n, PostgresEvent::StartReceiver);
        }
        let Some((run, data)) = self.machines[n].live() else { return };
        // A head is fed by `following`.
        let Some(upstream) = run.upstream.filter(|of| of.leader != data.incarnation.member) else { return };
        if !run.certificate
            || run.receiver.is_some()
            || !run.recovered
            || run.mode != Mode::Standby
            || !run.postmaster
            || run.stopping
        {
            return;
        }
        run.receiver = Some(Receiver { connection, upstream, streaming: false, last_message_at: now, started: now });
        let message = Message::Connect {
            incarnation: data.incarnation,
            epoch: upstream.epoch,
            at: data.wal.position(data.flushed),
            have: data.flushed,
        };
        // A new WAL receiver requests again the WAL that an earlier one wrote but did not sync.
        data.wal.truncate(data.flushed);
        run.flushing = None;
        if let Some(to) = self.member_at(upstream) {
            self.send(n, to, connection, message);
        }
        self.touch(n);
    }

    fn end_receiver(&mut self, n: usize) {
        let Some(run) = self.machines[n].run.as_mut() else { return };
        let Some(receiver) = run.receiver.take() else { return };
        let again = run.upstream.is_some();
        if let Some(to) = self.member_at(receiver.upstream) {
            self.send(n, to, receiver.connection, Message::Closed);
        }
        if again {
            let delay = self.rng.ms(20, RETRY_MS);
            self.inner(delay, n, PostgresEvent::StartReceiver);
        }
        self.touch(n);
    }

    /// Sends SIGTERM to the WAL receiver. It keeps receiving and acknowledging WAL until it has exited.
    pub(crate) fn terminate_receiver(&mut self, n: usize) {
        let Some(receiver) = self.machines[n].run.as_ref().and_then(|run| run.receiver.as_ref()) else { return };
        let connection = receiver.connection;
        let delay = self.rng.ms(1, 150);
        self.inner(delay, n, PostgresEvent::EndReceiver { connection });
    }

    fn on_flushed(&mut self, n: usize, upto: usize) {
        let Some((run, data)) = self.machines[n].live() else { return };
        if run.flushing != Some(upto) {
            return;
        }
        run.flushing = None;
        data.flushed = data.flushed.max(upto.min(data.wal.len()));
        let (flushed, replayed) = (data.flushed_lsn(), data.wal.lsn(run.replayed));
        let receiver = run.receiver.as_ref().filter(|receiver| receiver.streaming);
        let receiver = receiver.map(|receiver| (receiver.connection, receiver.upstream));
        if run.is_primary() {
            self.release(n);
            self.stream(n);
        } else if let Some((connection, upstream)) = receiver {
            if let Some(to) = self.member_at(upstream) {
                self.send(n, to, connection, Message::Flushed { flushed, replayed });
            }
            let lag = self.rng.ms(1, 40);
            self.inner(lag, n, PostgresEvent::Replay);
            // A relay forwards the WAL that it has flushed.
            self.stream(n);
        }
        self.flush(n);
    }

    /// Sends each connected standby the flushed WAL that it has not been sent yet.
    pub(crate) fn stream(&mut self, n: usize) {
        let Some((run, data)) = self.machines[n].live() else { return };
        let mut out = Vec::new();
        for (connection, sender) in &mut run.senders {
            if sender.sent < data.flushed {
                let records = data.wal.records()[sender.sent..data.flushed].to_vec();
                out.push((sender.to, *connection, Message::Wal { from: sender.sent, records }));
                sender.sent = data.flushed;
            }
        }
        for (to, connection, message) in out {
            self.send(n, to, connection, message);
        }
    }

    pub fn on_wire(&mut self, from: usize, to: usize, connection: u64, message: Message) {
        if !self.machines[to].powered {
            return;
        }
        if !self.reaches(from, to) || self.cut_postgres.contains(&(from, to)) {
            self.stalled.push((from, to, connection, message));
            return;
        }
        match message {
            Message::Connect { incarnation, epoch, at, have } => {
                let accepted = self.accept(from, to, connection, incarnation, epoch, at, have);
                self.send(to, from, connection, if accepted { Message::Accepted } else { Message::Refused });
                if accepted {
                    self.stream(to);
                    self.touch(to);
                }
            }
            Message::Flushed { flushed, replayed } => self.on_feedback(to, connection, flushed, replayed),
            Message::Closed => {
                let Some(run) = self.machines[to].run.as_mut() else { return };
                if run.senders.remove(&connection).is_some() {
                    self.touch(to);
                } else if run.receiver.as_ref().is_some_and(|receiver| receiver.connection == connection) {
                    self.end_receiver(to);
                }
            }
            other => self.on_received(to, connection, other),
        }
    }

    #[expect(clippy::too_many_arguments, reason = "they are the fields of one message")]
    fn accept(
        &mut self,
        from: usize,
        n: usize,
        connection: u64,
        incarnation: Incarnation,
        epoch: Epoch,
        at: Position,
        have: usize,
    ) -> bool {
        let now = self.own(n);
        let Some((run, data)) = self.machines[n].live() else { return false };
        let known = run.admitted.contains(&incarnation) && run.slots.contains(&incarnation);
        let busy = run.senders.values().any(|sender| sender.incarnation == incarnation);
        let serves = match run.mode {
            Mode::Primary { .. } => run.serving == Some(epoch),
            Mode::Standby => run.relaying == Some(epoch) && run.recovered,
            Mode::Recovering => false,
        };
        if !run.postmaster || !serves || run.stopping || !known || busy {
            return false;
        }
        // A relay refuses a standby that is ahead of it.
        if !run.is_primary() && have > data.flushed {
            return false;
        }
        // The requested WAL has been removed, or is not part of this server's history.
        if have < data.removed || !data.wal.admits(at) {
            return false;
        }
        // Before it requests WAL, the standby fetches the history files that it lacks. It switches its target to the newest timeline,
        // but only if that descends from its current target. It then requests the WAL of its target timeline.
        let leads = data.wal.timelines();
        let (Some(newest), Some((standby, theirs))) = (leads.last().copied(), self.machines[from].live()) else {
            return false;
        };
        // A WAL receiver that has exited meanwhile fetches no history files.
        if standby.receiver.as_ref().is_none_or(|receiver| receiver.connection != connection) {
            return false;
        }
        if !leads.contains(&standby.recovery_target) {
            return false;
        }
        standby.recovery_target = newest;
        theirs.newest_history = newest;
        theirs.history_files.insert(newest);
        let theirs = self.machines[from].disk.data.as_ref().map(|data| data.wal.clone()).unwrap_or_default();
        let Some((run, data)) = self.machines[n].live() else { return false };
        if !data.wal.begins_with(&theirs, have) {
            self.checks.break_rule(format!(
                "app-{} streams from app-{} with a log that is not a prefix of it, and Postgres cannot see that",
                from + 1,
                n + 1
            ));
        }
        let sender = Sender {
            to: from,
            epoch,
            incarnation,
            name: incarnation.to_string(),
            streaming: false,
            sent: have,
            flushed: None,
            replayed: None,
            last_message_at: now,
        };
        run.senders.insert(connection, sender);
        true
    }

    fn on_feedback(&mut self, n: usize, connection: u64, flushed: Lsn, replayed: Lsn) {
        let now = self.own(n);
        let Some((run, data)) = self.machines[n].live() else { return };
        let Some(sender) = run.senders.get_mut(&connection) else { return };
        let news = match run.mode {
            Mode::Primary { end_of_recovery, .. } => {
                !sender.streaming || sender.flushed.is_none_or(|at| at < end_of_recovery)
            }
            Mode::Recovering | Mode::Standby => false,
        };
        sender.last_message_at = now;
        sender.flushed = Some(sender.flushed.map_or(flushed, |at| at.max(flushed)));
        sender.replayed = Some(replayed);
        // Postgres shows a WAL sender as `streaming` once it has sent all WAL, even if the standby has not flushed it.
        sender.streaming |= sender.sent >= data.flushed;
        if news {
            self.touch(n);
        }
        if self.machines[n].run.as_ref().is_some_and(crate::machine::Run::is_primary) {
            self.release(n);
        }
    }

    fn on_received(&mut self, n: usize, connection: u64, message: Message) {
        let now = self.own(n);
        let Some((run, data)) = self.machines[n].live() else { return };
        let Some(receiver) = run.receiver.as_mut().filter(|receiver| receiver.connection == connection) else {
            return;
        };
        receiver.last_message_at = now;
        let upstream = receiver.upstream;
        let feedback = Message::Flushed { flushed: data.flushed_lsn(), replayed: data.wal.lsn(run.replayed) };
        match message {
            Message::Accepted => {
                receiver.streaming = true;
                run.has_received = true;
                self.touch(n);
            }
            Message::Refused => {
                self.end_receiver(n);
                return;
            }
            Message::Wal { from, records } => {
                if from != data.wal.len() {
                    // A WAL receiver never writes past a gap. It disconnects instead.
                    self.end_receiver(n);
                    return;
                }
                data.history_files.extend(records.iter().map(|record| record.timeline));
                // A head relays across its source's change of timeline, and the standby then takes the new one as its target.
                run.recovery_target = records.iter().map(|record| record.timeline).fold(run.recovery_target, u32::max);
                data.wal.extend(&records);
                self.flush(n);
                return;
            }
            _ => {}
        }
        if let Some(to) = self.member_at(upstream) {
            self.send(n, to, connection, feedback);
        }
    }

    fn keep_alive(&mut self, n: usize) {
        let now = self.own(n);
        let Some(run) = self.machines[n].run.as_mut() else { return };
        let hung = run.hung;
        let late: Vec<u64> = run
            .senders
            .iter()
            .filter(|(_, sender)| now.since(sender.last_message_at) > TIMEOUT && !run.hung)
            .map(|(connection, _)| *connection)
            .collect();
        for connection in &late {
            run.senders.remove(connection);
        }
        let alive: Vec<(usize, u64)> = run.senders.iter().map(|(c, sender)| (sender.to, *c)).collect();
        let silent = run.receiver.as_ref().is_some_and(|receiver| {
            let limit = if receiver.streaming { TIMEOUT } else { CONNECT_TIMEOUT };
            now.since(if receiver.streaming { receiver.last_message_at } else { receiver.started }) > limit
        });
        for (to, connection) in alive {
            self.send(n, to, connection, Message::KeepAlive);
        }
        if silent && !hung {
            self.end_receiver(n);
        }
        if !late.is_empty() {
            self.touch(n);
        }
        self.inner(self.machines[n].clock.lasts(KEEP_ALIVE), n, PostgresEvent::KeepAlive);
    }
}
