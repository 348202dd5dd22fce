//! The simulated daemon around `pgstead-agent`. It observes its member, asks the agent for the next action, executes it and reports.
//! An action runs in several parts, and any fault may happen between them.

use crate::faults::FaultKind;
use crate::machine::{Daemon, Disk, Work};
use crate::world::{CLUSTER, Event, World, member_id};
use pgstead_agent::Action;
use pgstead_agent::wal_watch::{WalWatch, needs_replay};
use pgstead_types::Step;
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::report::update::{awaits_positions, calc_gauge_pause};
use pgstead_types::report::{LeaseSeen, MemberReport, NodeReport, Working};
use pgstead_types::trust::seen::TrustSeen;
use std::collections::BTreeSet;
use std::time::Duration;

mod steps;

pub const HEARTBEAT: Duration = Duration::from_millis(500);
/// The delay before a failed step is retried.
const RETRY: Duration = Duration::from_millis(300);
/// A clean shutdown that takes longer than this is ended by fencing Postgres.
pub(crate) const STOP_LIMIT: Duration = Duration::from_secs(3);

/// The outcome of one part of an action.
pub(crate) enum Part {
    /// Run the action's next part after this delay.
    Next(Duration),
    /// Run the current part of the daemon's action again after this delay.
    Again(Duration),
    Done,
    Failed(String),
}

impl World {
    pub fn start_daemon(&mut self, n: usize) {
        self.serial += 1;
        let session = self.serial;
        let machine = &mut self.machines[n];
        if machine.daemon.is_some() || !machine.powered {
            return;
        }
        machine.daemon = Some(Daemon {
            session,
            sequence: 0,
            reports_to: None,
            last_sent: None,
            encoder: Default::default(),
            probe_due: false,
            followed: 0,
            work: None,
            failed: None,
            controller: None,
            held: Vec::new(),
            asked_at: None,
            refusals: Default::default(),
            asked_to_refuse: None,
            refusing: None,
            findings: Vec::new(),
            replay_paused_since: None,
            measured_at: None,
            wal_watch: WalWatch::found(machine.disk.notes.marks),
            served_copies: BTreeSet::new(),
            tried_sources: BTreeSet::new(),
        });
        // A restarted daemon cannot know how much of a saved refusal has passed, so it counts the full time again.
        let own = self.own(n);
        let noted = self.machines[n].disk.notes.refusing.map(|(epoch, time)| (epoch, own + time));
        if let Some(daemon) = self.machines[n].daemon.as_mut() {
            daemon.refusing = noted;
        }
        self.raft.start(n);
        self.after_own(n, HEARTBEAT, Event::Heartbeat { node: n, session });
        self.touch(n);
    }

    /// Kills the daemon. Its guard and Postgres keep running.
    pub fn kill_daemon(&mut self, n: usize) {
        let Some(daemon) = self.machines[n].daemon.take() else { return };
        if daemon.work.is_some() {
            self.count_fault(FaultKind::StepCutShort);
        }
        self.raft.kill(n);
        if let Some(to) = daemon.reports_to {
            self.after(Duration::from_millis(1), Event::ConnectionClosed { to, from: n, session: daemon.session });
        }
    }

    /// Makes the daemon check its member within a few milliseconds, because the member or the record has changed.
    pub fn touch(&mut self, n: usize) {
        self.changes += 1;
        let soon = self.rng.ms(1, 15);
        if let Some(daemon) = self.machines[n].daemon.as_mut().filter(|daemon| !daemon.probe_due) {
            daemon.probe_due = true;
            let session = daemon.session;
            self.after(soon, Event::Probe { node: n, session });
        }
    }

    pub(crate) fn member_report(&self, n: usize, cluster: &ClusterRecord) -> MemberReport {
        let machine = &self.machines[n];
        let notes = &machine.disk.notes;
        let working = machine.daemon.as_ref().and_then(|daemon| {
            let running = daemon.work.as_ref().map(|work| Working {
                step: work.action.step(),
                elapsed_ms: self.now.since(work.began).as_millis() as u64,
                attempt: work.attempt,
                percent: None,
                error: None,
            });
            running.or_else(|| daemon.failed.as_ref().map(|(working, _)| working.clone()))
        });
        MemberReport {
            cluster: cluster.id,
            member: member_id(n),
            // While an action from an older revision runs, the report names that revision, because the action may still change the member.
            revision: (machine.daemon.as_ref().and_then(|daemon| daemon.work.as_ref()))
                .map_or(cluster.revision, |work| work.revision.min(cluster.revision)),
            volume_present: machine.has_volume(),
            volume_size: None,
            wal_volume_size: None,
            data: machine.data_seen(),
            promised: notes.promised,
            answer: notes.answer,
            fetched: notes.fetch.filter(|fetch| fetch.done).map(|fetch| fetch.epoch),
            postgres: machine.postgres_seen(self.own(n)),
            restarts: notes.restarts,
            checkpointed: notes.checkpointed,
            rest: self.rest_seen(n, cluster),
            set_by: notes.set_by,
            // The remaining time of the lease is a constant here, so that its countdown alone does not cause a new report.
            lease: machine
                .run
                .as_ref()
                .and_then(|run| run.lease)
                .filter(|end| *end > self.own(n))
                .map(|_| LeaseSeen { remaining_ms: 1 }),
            stopped: self.stop_seen(n, cluster),
            refusing: self.refusing(n),
            working,
            settings: self.settings_seen(n, cluster),
            oldest_log: machine.data().map(|data| data.wal.lsn(data.removed)),
            overrides: self.overrides_seen(n, cluster),
            slots: None,
            objects: None,
            limits: None,
            conversion: None,
            session: self.session(n).unwrap_or_default(),
            kept: machine.disk.kept.clone(),
            troubles: machine.troubles(),
            findings: Vec::new(),
            following: self.following_seen(n, cluster),
            trust_serial: 0,
            lacks_checksums: false,
            service: machine.service_seen(),
            marks: None,
            lost: notes.lost,
        }
    }

    pub fn on_heartbeat(&mut self, n: usize, session: u64) {
        if self.session(n) == Some(session) {
            if let Some(daemon) = self.machines[n].daemon.as_mut() {
                daemon.last_sent = None;
            }
            self.renew_lease(n);
            self.check_member(n);
            self.after_own(n, HEARTBEAT, Event::Heartbeat { node: n, session });
        }
    }

    pub fn on_probe(&mut self, n: usize, session: u64) {
        if self.session(n) == Some(session) {
            if let Some(daemon) = self.machines[n].daemon.as_mut() {
                daemon.probe_due = false;
            }
            self.check_member(n);
        }
    }

    /// One round of the daemon: observe the member, decide, start the action, and report.
    fn check_member(&mut self, n: usize) {
        let record = self.record_of(n);
        self.end_refusal(n);
        self.remove_override(n);
        if n < self.members {
            self.keep_lease(n);
        }
        let held = record.clusters.get(&CLUSTER).filter(|cluster| cluster.held(member_id(n)).is_some());
        let seen = held.map(|cluster| {
            let mut seen = self.member_report(n, cluster);
            self.watch_wal(n, cluster, &mut seen);
            crate::others::add_progress(&record, cluster, &mut seen);
            let next =
                pgstead_agent::decide_while_serving(cluster, member_id(n), &seen, &self.copiers(n, cluster.epoch));
            (seen, next)
        });
        self.leave_volume(n, &record);
        let mut members = Vec::new();
        if let Some((mut seen, next)) = seen {
            let codes = next.findings.iter().map(|finding| finding.code.clone()).collect();
            let known = self.machines[n].daemon.as_mut().map(|daemon| std::mem::replace(&mut daemon.findings, codes));
            let known = known.unwrap_or_default();
            for finding in next.findings.iter().filter(|finding| !known.contains(&finding.code)) {
                self.say(format!("{:<9} {finding}", World::member_name(n)));
            }
            seen.findings = next.findings;
            let revision = record.clusters.get(&CLUSTER).map_or(0, |cluster| cluster.revision);
            if next.action.is_none() && record.clusters.get(&CLUSTER).is_some_and(ClusterRecord::is_confirmed) {
                self.stop_if_replay_paused(n);
            }
            self.begin(n, revision, next.action);
            members.push(seen);
        }
        self.check_others(n, &mut members);
        self.report(n, record.revision, members);
    }

    /// Updates the marks of the member's WAL, and ends a reader that blocks a needed replay.
    fn watch_wal(&mut self, n: usize, cluster: &ClusterRecord, seen: &mut MemberReport) {
        let now = self.own(n);
        let machine = &mut self.machines[n];
        let Some(daemon) = machine.daemon.as_mut() else { return };
        daemon.wal_watch.look(cluster, seen, now);
        machine.disk.notes.marks = daemon.wal_watch.marks();
        if let Some(run) = machine.run.as_mut().filter(|run| run.symptoms.blocks_replay && needs_replay(cluster, seen))
        {
            run.symptoms.blocks_replay = false;
            self.say(format!("{:<9} ends the reader that blocks its replay", World::member_name(n)));
            self.replay(n);
            self.touch(n);
        }
    }

    /// Turns the volume of a lost member that the record has forgotten into an orphan. A later member on this node gets a new volume.
    fn leave_volume(&mut self, n: usize, record: &Record) {
        let cluster = record.clusters.get(&CLUSTER);
        let departed = cluster.and_then(|cluster| cluster.departed.get(&member_id(n)));
        let was_lost = std::mem::replace(&mut self.machines[n].disk.to_be_left, departed.is_some_and(|left| left.lost));
        let is_left = was_lost && cluster.is_some_and(|cluster| cluster.held(member_id(n)).is_none());
        let machine = &mut self.machines[n];
        if is_left && machine.has_volume() && machine.run.is_none() {
            machine.disk = Disk::default();
            machine.daemon.iter_mut().for_each(|daemon| daemon.wal_watch = WalWatch::default());
            machine.orphans += 1;
            self.count("volumes left to a person");
        }
    }

    /// Starts the agent's next action if none is running. A running copy of data is interrupted if the agent now wants something else.
    fn begin(&mut self, n: usize, revision: u64, action: Option<Action>) {
        self.serial += 1;
        let (serial, now) = (self.serial, self.now);
        let stays =
            |cluster: &ClusterRecord| cluster.members.contains_key(&member_id(n)) && !cluster.lifecycle.is_deleting();
        let rebuilds =
            action == Some(Action::RemoveVolume) && self.record_of(n).clusters.get(&CLUSTER).is_some_and(stays);
        let Some(daemon) = self.machines[n].daemon.as_mut() else { return };
        if let Some(work) = &daemon.work {
            if !work.action.is_interruptible() || action.as_ref() == Some(&work.action) {
                return;
            }
            daemon.work = None;
        }
        let Some(action) = action else { return };
        let attempt = match &daemon.failed {
            Some((working, _)) if working.step == action.step() => working.attempt + 1,
            _ => 1,
        };
        if let Some((working, until)) = &daemon.failed
            && working.step == action.step()
            && now < *until
        {
            let (session, until) = (daemon.session, *until);
            self.at(until, Event::Probe { node: n, session });
            return;
        }
        let session = daemon.session;
        let step = action.step();
        daemon.work = Some(Work {
            revision,
            serial,
            action,
            step: 0,
            attempt,
            began: now,
            source: None,
            near_source: None,
            lowers_max_connections: false,
            rebuilds,
        });
        self.count(crate::coverage::of_step(step));
        self.say(format!("{:<9} {step}", World::member_name(n)));
        let delay = self.rng.ms(1, 8);
        self.after(delay, Event::Act { node: n, session, serial });
    }

    pub fn on_act(&mut self, n: usize, session: u64, serial: u64) {
        let Some(daemon) = self.machines[n].daemon.as_mut().filter(|daemon| daemon.session == session) else { return };
        let Some(work) = daemon.work.take_if(|work| work.serial == serial) else { return };
        let mut work = work;
        let part = self.carry_out(n, &mut work);
        let step = if matches!(work.action, Action::Promote { .. }) && work.step > 0 {
            Step::Promote
        } else {
            work.action.step()
        };
        if self.spring_step_trap(n, step) {
            return;
        }
        let now = self.now;
        let Some(daemon) = self.machines[n].daemon.as_mut() else { return };
        match part {
            Part::Next(delay) => {
                work.step += 1;
                daemon.work = Some(work);
                self.after(delay, Event::Act { node: n, session, serial });
            }
            Part::Again(delay) => {
                daemon.work = Some(work);
                self.after(delay, Event::Act { node: n, session, serial });
            }
            Part::Done => {
                daemon.failed = None;
                self.touch(n);
            }
            Part::Failed(why) => {
                let step = work.action.step();
                let working = Working {
                    step,
                    elapsed_ms: now.since(work.began).as_millis() as u64,
                    attempt: work.attempt,
                    percent: None,
                    error: Some(why.clone()),
                };
                daemon.failed = Some((working, now + RETRY));
                self.count(format!("failed: {step}"));
                self.say(format!("{:<9} {step} failed: {why}", World::member_name(n)));
                self.after(RETRY, Event::Probe { node: n, session });
            }
        }
    }

    /// Sends a report to the node that this node believes to lead Raft, if the report differs from the last one.
    fn report(&mut self, n: usize, revision: u64, members: Vec<MemberReport>) {
        let leader = self.raft.leader_known_to(n);
        let id = self.machines[n].id;
        let (gateway_form, parking) = self.gateway_seen(n);
        let hooks = self.hooks_seen(n);
        let (record, now) = (self.raft.record(n), self.own(n));
        let (usage, storage) = leader.and_then(|_| self.measure(n, &record)).unzip();
        let (backups, serial) = (self.others.backups_seen(&members), record.trust.serial);
        let Some(daemon) = self.machines[n].daemon.as_mut() else { return };
        let before = daemon.reports_to;
        if before != leader {
            daemon.reports_to = leader;
            daemon.encoder.restart();
            daemon.last_sent = None;
        }
        let session = daemon.session;
        let mut report = NodeReport {
            addresses: Default::default(),
            hooks,
            backups,
            node: id,
            session,
            sequence: daemon.sequence,
            revision,
            members,
            findings: Vec::new(),
            storage,
            round_trip_us: None,
            usage,
            version: None,
            started_at: None,
            software: None,
            dns: None,
            record_form: pgstead_types::record::FORM,
            parking,
            trust: TrustSeen { serial, gateway_serial: serial, gateway_form, ..TrustSeen::default() },
        };
        let news = daemon.last_sent.as_ref() != Some(&report);
        if news && leader.is_some() {
            daemon.sequence += 1;
            report.sequence = daemon.sequence;
            daemon.last_sent = Some(report.clone());
        }
        // Every node holds its positions back as long as the fullest node of a large deployment does.
        let is_awaited = |member: &MemberReport| awaits_positions(record.clusters.get(&member.cluster), member);
        let update = (news && leader.is_some())
            .then(|| daemon.encoder.encode(report, now, calc_gauge_pause(usize::MAX), is_awaited));
        if let (Some(to), true) = (before, before != leader) {
            self.after(Duration::from_millis(1), Event::ConnectionClosed { to, from: n, session });
        }
        let (Some(to), Some(update)) = (leader, update) else { return };
        if self.rng.chance(self.report_loss) || !self.reaches(n, to) {
            return;
        }
        let second = self.rng.chance(self.report_loss).then(|| update.clone());
        for update in [update].into_iter().chain(second) {
            let way = self.rng.ms(0, 3 + self.report_late_ms);
            self.after(way, Event::Report { to, from: n, report: Box::new(update) });
        }
    }
}
