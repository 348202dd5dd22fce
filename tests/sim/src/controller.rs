//! The simulated controller loop around the real `Agenda`. Like the daemon's loop, it passes reports on, takes a turn when the agenda asks
//! for one or a tick has passed, and proposes the results.

use crate::chores::Chores;
use crate::invariants::agenda_misses_nothing::{self, Pace};
use crate::invariants::{evidence_decides_nothing, hooks_delay_no_failover};
use crate::lease::Granting;
use crate::raft::Outcome;
use crate::world::{CLUSTER, Event, World, node_id};
use pgstead_consensus::ProposeError;
use pgstead_core::chores::ChoreKind;
use pgstead_core::{Agenda, Observed, ProposalEnd, Silence};
use pgstead_types::record::{ClusterChange, Command, Record};
use pgstead_types::report::update::ReportUpdate;
use pgstead_types::{ClusterId, Finding, Tick, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The longest time between two turns.
const TICK: Duration = Duration::from_millis(250);
/// If a turn comes this late, the controller's process was not running.
const STALL: Duration = Duration::from_millis(400);

pub struct Controller {
    pub term: u64,
    pub agenda: Agenda,
    /// The record of the last turn.
    record: Arc<Record>,
    /// The time of the next turn, and the serial number of its event.
    planned: (Tick, u64),
    /// The proposals without an outcome, by their tickets.
    proposals: BTreeMap<u64, Proposer>,
    pace: Pace,
    /// It is taken out while the chores run.
    pub(crate) chores: Option<Box<Chores>>,
    findings: Vec<Finding>,
    pub granting: Granting,
}

#[derive(Clone, Copy)]
pub(crate) enum Proposer {
    Agenda(ClusterId),
    Chore(ChoreKind),
}

/// The controller's findings about the simulated cluster. Failure messages show their texts.
#[derive(Default)]
pub struct Findings(pub Vec<Finding>);

impl std::fmt::Debug for Findings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.iter().map(Finding::to_string)).finish()
    }
}

impl World {
    pub(crate) fn controller_on(&self, n: usize) -> Option<&Controller> {
        self.machines[n].daemon.as_ref()?.controller.as_ref()
    }
    pub(crate) fn controller_mut(&mut self, n: usize) -> Option<&mut Controller> {
        self.machines[n].daemon.as_mut()?.controller.as_mut()
    }

    /// The time of day on node `n`. The nodes' clocks are hours apart, except in runs with maintenance windows and upgrades.
    pub(crate) fn wall(&self, n: usize) -> WallTime {
        WallTime(if self.is_combined { self.now } else { self.own(n) }.as_millis() as i64)
    }

    /// The observations of the controller on node `n`, with its clocks set to now.
    pub fn view(&self, n: usize) -> Option<Observed> {
        Some(Observed { now: self.own(n), wall: self.wall(n), ..self.controller_on(n)?.agenda.observed().clone() })
    }

    /// Starts or stops the controller on node `n`, depending on whether it leads Raft. A new record gets a turn.
    pub fn update_controller(&mut self, n: usize) {
        let (term, now, policy) = (self.raft.leads(n), self.own(n), self.policy);
        let Some(daemon) = self.machines[n].daemon.as_mut() else { return };
        if daemon.controller.as_ref().map(|controller| controller.term) != term {
            daemon.controller = term.map(|term| Controller {
                term,
                agenda: Agenda::new(now, policy, BTreeSet::new()),
                record: Arc::default(),
                planned: (now, 0),
                proposals: BTreeMap::new(),
                pace: Pace::since(now),
                chores: Some(Box::default()),
                findings: Vec::new(),
                granting: Granting::default(),
            });
            if term.is_some() {
                self.count("controllers");
                self.say(format!("{:<9} is the controller", self.machines[n].name));
            }
        }
        if self.controller_on(n).is_some_and(|controller| !Arc::ptr_eq(&controller.record, &self.raft.record(n))) {
            self.take_turn(n);
        }
    }

    /// Tells the agenda of a thawed node that its process did not run.
    pub(crate) fn note_stall(&mut self, n: usize) {
        let now = self.own(n);
        if let Some(controller) = self.controller_mut(n) {
            controller.pace = Pace::since(now);
            if now.since(controller.planned.0) > STALL {
                controller.agenda.on_stall(now);
            }
        }
    }

    pub fn on_report(&mut self, n: usize, from: usize, report: ReportUpdate) {
        let (now, is_answered) = (self.own(n), self.reaches(n, from));
        if !self.machines[n].powered || !self.reaches(from, n) {
            return;
        }
        let Some(controller) = self.controller_mut(n) else { return };
        let (session, sequence) = (report.session(), report.sequence());
        let received = controller.agenda.on_update(node_id(from), report, now);
        if let Some(daemon) = self.machines[from].daemon.as_mut().filter(|daemon| daemon.session == session) {
            match received {
                Ok(_) if is_answered => daemon.encoder.on_accepted(sequence),
                Ok(_) => {}
                Err(_) => {
                    daemon.encoder.on_refused(sequence);
                    daemon.last_sent = None;
                }
            }
        }
        self.wake_if_wanted(n);
    }

    pub fn on_connection_closed(&mut self, n: usize, from: usize, session: u64) {
        let (now, node) = (self.own(n), node_id(from));
        if !self.reaches(from, n) {
            return; // Across a network cut, the controller does not notice the closed connection.
        }
        let Some(Controller { agenda, .. }) = self.controller_mut(n) else { return };
        if agenda.observed().nodes.get(&node).is_some_and(|seen| seen.report.session == session) {
            agenda.on_closed(node, now);
            self.wake_if_wanted(n);
        }
    }

    pub(crate) fn on_silence(&mut self, n: usize, silence: Silence) {
        let now = self.own(n);
        let Some(controller) = self.controller_mut(n) else { return };
        controller.agenda.on_silence(silence, now);
        self.wake_if_wanted(n);
    }

    /// Takes a turn, or plans an earlier one, if the agenda asks for that.
    fn wake_if_wanted(&mut self, n: usize) {
        let Some(controller) = self.controller_on(n) else { return };
        match controller.agenda.next_turn() {
            Some(at) if at <= self.own(n) => self.take_turn(n),
            Some(at) if at < controller.planned.0 => self.plan_turn(n, at),
            _ => {}
        }
    }

    fn plan_turn(&mut self, n: usize, at: Tick) {
        self.serial += 1;
        let (serial, now) = (self.serial, self.own(n));
        let Some(controller) = self.controller_mut(n) else { return };
        controller.planned = (at, serial);
        // A drifting clock rounds the delay down, and the turn must not come before its time.
        let rounding = if self.machines[n].clock.is_true() { Duration::ZERO } else { Duration::from_micros(1) };
        self.after_own(n, at.since(now) + rounding, Event::Turn { node: n, serial });
    }

    pub(crate) fn on_turn(&mut self, n: usize, serial: u64) {
        if let Some(controller) = self.controller_mut(n).filter(|controller| controller.planned.1 == serial) {
            controller.planned.1 = 0;
            self.take_turn(n);
        }
    }

    fn take_turn(&mut self, n: usize) {
        let (record, term) = (self.raft.record(n), self.raft.leads(n));
        let (now, wall, policy) = (self.own(n), self.wall(n), self.policy);
        let Some(controller) = self.controller_mut(n).filter(|controller| Some(controller.term) == term) else {
            return;
        };
        let is_same_record = Arc::ptr_eq(&std::mem::replace(&mut controller.record, record.clone()), &record);
        let is_review = is_same_record && controller.agenda.next_turn().is_none_or(|at| at > now);
        let turn = controller.agenda.turn(&record, policy, now, wall);
        let is_waiting = controller.proposals.values().any(|proposer| matches!(proposer, Proposer::Agenda(_)));
        let paced = controller.pace.note(now, turn.decisions, record.clusters.len(), is_waiting);
        let next = controller.agenda.next_turn().unwrap_or(now + TICK).clamp(now, now + TICK);
        if controller.planned.1 == 0 || next < controller.planned.0 {
            self.plan_turn(n, next);
        }
        self.checks.note(paced);
        if turn.decisions > 0 {
            self.check_hooks(n, &record);
        }
        for (cluster, command) in turn.proposals {
            if is_review {
                agenda_misses_nothing::check_review(self, &command);
            }
            let Some(controller) = self.controller_on(n) else { return };
            let checked = evidence_decides_nothing::check(&record, &command, controller.agenda.observed(), &policy);
            self.checks.note(checked);
            self.propose_as(n, Proposer::Agenda(cluster), command);
        }
        self.run_chores(n, &record);
        self.note_findings(n);
    }

    fn check_hooks(&mut self, n: usize, record: &Record) {
        let Some(Controller { agenda, .. }) = self.controller_on(n).filter(|_| !self.hooks.takes.is_empty()) else {
            return;
        };
        let Some((cluster, memory)) = record.clusters.get(&CLUSTER).zip(agenda.memory_of(CLUSTER)) else { return };
        match hooks_delay_no_failover::check(cluster, agenda.observed(), &self.policy, memory) {
            Err(why) => self.checks.break_rule(why),
            Ok(true) => self.count("failovers during a hook"),
            Ok(false) => {}
        }
    }

    /// Writes the new findings about the simulated cluster to the transcript.
    fn note_findings(&mut self, n: usize) {
        let Some(controller) = self.machines[n].daemon.as_mut().and_then(|daemon| daemon.controller.as_mut()) else {
            return;
        };
        let of_chores = || controller.chores.iter().flat_map(|chores| chores.findings());
        let found = || controller.agenda.findings().get(&CLUSTER).into_iter().flatten().chain(of_chores());
        if !found().eq(&self.findings.0) {
            self.findings.0 = found().cloned().collect();
        }
        if controller.findings != self.findings.0 {
            let before = std::mem::replace(&mut controller.findings, self.findings.0.clone());
            let is_new = |finding: &&Finding| before.iter().all(|held| held.code != finding.code);
            for line in Vec::from_iter(self.findings.0.iter().filter(is_new).map(|new| format!("finding   {new}"))) {
                self.say(line);
            }
        }
    }

    /// Returns the ticket of the proposal.
    pub(crate) fn propose_as(&mut self, n: usize, proposer: Proposer, command: Command) -> u64 {
        self.serial += 1;
        let ticket = self.serial;
        if let Some(controller) = self.controller_mut(n) {
            controller.proposals.insert(ticket, proposer);
            self.raft.propose(n, ticket, command);
        }
        ticket
    }

    /// Takes Raft's answer to a proposal. After a failure of Raft, the proposer pauses for a tick.
    pub(crate) fn on_outcome(&mut self, ticket: u64, outcome: Outcome) {
        let awaits = |n: &usize| self.controller_on(*n).is_some_and(|held| held.proposals.contains_key(&ticket));
        let Some(node) = (0..self.machines.len()).find(awaits) else {
            if let (Ok(Err(refusal)), true) = (&outcome, self.is_combined) {
                self.say(format!("refused   {refusal}"));
            }
            return;
        };
        let pause = if matches!(outcome, Ok(_) | Err(ProposeError::NotLeader { .. })) { Duration::ZERO } else { TICK };
        match pause.is_zero() && !self.machines[node].frozen {
            true => self.end_proposal(node, ticket, outcome),
            false => self.after(pause, Event::Outcome { node, ticket, outcome: Box::new(outcome) }),
        }
    }

    pub(crate) fn end_proposal(&mut self, n: usize, ticket: u64, outcome: Outcome) {
        let now = self.own(n);
        let Some(controller) = self.controller_mut(n) else { return };
        match controller.proposals.remove(&ticket) {
            Some(Proposer::Agenda(cluster)) => {
                let end = match outcome {
                    Ok(Ok(_)) => ProposalEnd::Recorded,
                    Ok(Err(_)) => ProposalEnd::Refused,
                    Err(_) => ProposalEnd::Unknown,
                };
                controller.agenda.on_proposal_ended(cluster, end, now);
                self.wake_if_wanted(n);
            }
            Some(Proposer::Chore(kind)) => self.end_job(n, kind, ticket, outcome),
            None => {}
        }
    }

    /// Submits an operator's request to the Raft leader. Returns false if there is none.
    pub fn request(&mut self, change: ClusterChange) -> bool {
        let Some(n) = (0..self.machines.len()).find(|n| !self.machines[*n].frozen && self.raft.leads(*n).is_some())
        else {
            return false;
        };
        let Some(revision) = self.raft.record(n).clusters.get(&CLUSTER).map(|cluster| cluster.revision) else {
            return false;
        };
        let at = WallTime(self.now.as_millis() as i64);
        self.propose_as_operator(n, Command::ChangeCluster { at, cluster: CLUSTER, revision, change });
        true
    }

    pub fn next_operation(&mut self) -> pgstead_types::OperationId {
        self.operation += 1;
        pgstead_types::OperationId::from_u128(self.operation)
    }
    /// The first node that believes that it is the controller.
    pub fn controller(&self) -> Option<usize> {
        (0..self.machines.len()).find(|n| self.controller_on(*n).is_some())
    }

    /// Runs until the controller has applied the newest entry. A far follower applies it first.
    pub(crate) fn await_controller(&mut self) -> Result<(), String> {
        let revision = self.record.revision;
        let has_it = |world: &World| world.controller().is_none_or(|n| world.raft.record(n).revision >= revision);
        match self.run_until(self.now + Duration::from_secs(1), has_it)? {
            true => Ok(()),
            false => Err("the controller has not applied the newest entry after 1 s".into()),
        }
    }

    /// Whether another decision on the current state would change nothing. `None` without a controller.
    pub fn plan_is_empty(&self) -> Option<bool> {
        let n = self.controller()?;
        let (controller, record) = (self.controller_on(n)?, self.raft.record(n));
        let mut memory = controller.agenda.memory_of(CLUSTER)?.clone();
        let plan = pgstead_core::decide(record.clusters.get(&CLUSTER)?, &self.view(n)?, &self.policy, &mut memory);
        let is_waiting = controller.proposals.values().any(|proposer| matches!(proposer, Proposer::Agenda(CLUSTER)));
        Some(plan.change.is_none() && plan.ended.is_none() && !is_waiting)
    }
}
