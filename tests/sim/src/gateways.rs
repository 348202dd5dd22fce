//! Simulated gateways. Each follows its node's record, answers the phases of a planned change, and moves one session by the recorded
//! continuity. A gateway may die or hang at any time, and then misses phases and whole epochs. Only some kinds of run have them.

use crate::world::{CLUSTER, Event, World};
use pgstead_types::record::{ClusterRecord, Command, FORM, SESSIONS};
use pgstead_types::routes::sessions::{LeaderPhase, ParkReport};
use pgstead_types::{ClusterId, Epoch, Tick, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Default)]
pub struct Gateway {
    /// The process is dead until this time. Its daemon notices that.
    dead_until: Tick,
    /// The process does nothing until this time, and its daemon keeps repeating its last report.
    hung_until: Tick,
    /// Its sessions are in the way of the current step until this time.
    busy_until: Tick,
    has_listeners: bool,
    /// It has nothing to answer, and waits for a new record instead of polling.
    is_idle: bool,
    report: Option<ParkReport>,
    /// The epoch of its session's backend, and the number of leaders that had been promoted by then.
    session: Option<(Epoch, usize)>,
}

impl World {
    /// Gives each node a gateway. The record begins to keep sessions after `delay`, as it does at the end of an upgrade.
    pub fn add_gateways(&mut self, delay: Duration) {
        self.start_gateways();
        self.after(delay, Event::KeepSessions);
    }

    pub(crate) fn start_gateways(&mut self) {
        for node in 0..self.machines.len() {
            self.gateways.push(Gateway { has_listeners: self.later.chance(30), ..Gateway::default() });
            self.after(Duration::from_millis(1), Event::Gateway { node });
        }
    }

    pub(crate) fn wake_gateway(&mut self, node: usize) {
        if self.gateways.get_mut(node).is_some_and(|gateway| std::mem::take(&mut gateway.is_idle)) {
            let lag = self.later.ms(10, 120);
            self.after(lag, Event::Gateway { node });
        }
    }

    pub(crate) fn on_keep_sessions(&mut self) {
        if !self.record.has_format(SESSIONS) {
            self.propose(Command::KeepSessions { at: WallTime(0) });
            self.after(Duration::from_millis(500), Event::KeepSessions);
        }
    }

    pub fn kill_gateway(&mut self, n: usize, time: Duration) {
        self.count("gateways killed");
        self.gateways[n] = Gateway { dead_until: self.now + time, ..Gateway::default() };
        self.touch(n);
    }

    pub fn hang_gateway(&mut self, n: usize, time: Duration) {
        self.count("gateways hung");
        self.gateways[n].hung_until = self.now + time;
    }

    /// The gateway's format version and its report, as the node's daemon knows them.
    pub(crate) fn gateway_seen(&self, n: usize) -> (Option<u32>, BTreeMap<ClusterId, ParkReport>) {
        let Some(gateway) = self.gateways.get(n).filter(|gateway| self.now >= gateway.dead_until) else {
            return (None, BTreeMap::new());
        };
        let mut reports = BTreeMap::new();
        reports.extend(gateway.report.map(|report| (CLUSTER, report)));
        // The other clusters have no sessions.
        for other in self.raft.record(n).clusters.values().filter(|cluster| cluster.id != CLUSTER) {
            let empty = other.planned_change().map(|change| ParkReport { step: change.step, ..ParkReport::default() });
            reports.extend(empty.map(|report| (other.id, report)));
        }
        (Some(FORM), reports)
    }

    pub(crate) fn on_gateway(&mut self, n: usize) {
        let has_change = || self.record_of(n).clusters.get(&CLUSTER).and_then(|it| it.planned_change()).is_some();
        let gateway = &self.gateways[n];
        let is_current = self.now >= gateway.dead_until.max(gateway.hung_until) && !self.shown.contains_key(&n);
        if self.is_combined && is_current && gateway.report.is_none() && !has_change() {
            self.gateways[n].is_idle = true;
            return;
        }
        let lag = self.later.ms(10, 120);
        self.after(lag, Event::Gateway { node: n });
        let gateway = &self.gateways[n];
        // A gateway gets no routes while its daemon is down.
        if self.now < gateway.dead_until.max(gateway.hung_until) || self.machines[n].daemon.is_none() {
            return;
        }
        let time = self.later.ms(100, 15_000);
        match self.later.below(2000) {
            0 => return self.kill_gateway(n, time),
            1..=3 => return self.hang_gateway(n, time),
            _ => {}
        }
        let record = self.record_of(n);
        let cluster = record.clusters.get(&CLUSTER);
        if let Some(cluster) = cluster {
            self.move_session(n, cluster);
        }
        let report = cluster.and_then(|cluster| self.answer_change(n, cluster));
        if std::mem::replace(&mut self.gateways[n].report, report) != report {
            self.touch(n);
        }
    }

    fn answer_change(&mut self, n: usize, cluster: &ClusterRecord) -> Option<ParkReport> {
        let change = cluster.planned_change()?;
        if self.gateways[n].report.is_none_or(|report| report.step != change.step) {
            // Most transactions are short. A few outlast any patience.
            let longest_ms = [0, 0, 0, 0, 0, 0, 100, 100, 1000, 100_000][self.later.below(10) as usize];
            self.gateways[n].busy_until = self.now + self.later.ms(0, longest_ms + 1);
        }
        let gateway = &self.gateways[n];
        let busy = u32::from(self.now < gateway.busy_until);
        let is_in = |phase| u32::from(change.leader == Some(phase));
        Some(ParkReport {
            step: change.step,
            long_transactions: busy * is_in(LeaderPhase::Announced),
            unparked: busy * is_in(LeaderPhase::Parking),
            listeners: u32::from(gateway.has_listeners) * busy.max(1 - is_in(LeaderPhase::ListenersFirst)),
            on_leaving: busy * u32::from(!change.leaving.is_empty()),
        })
    }

    /// Moves the session to a newer leader. The invariant `continuity_is_true` checks the claim on which the move relies.
    fn move_session(&mut self, n: usize, cluster: &ClusterRecord) {
        let before = self.gateways[n].session;
        if !cluster.is_confirmed() || before.is_some_and(|(epoch, _)| epoch >= cluster.epoch) {
            return;
        }
        self.gateways[n].session = Some((cluster.epoch, cluster.history.len()));
        let Some((epoch, promotions)) = before else { return };
        let is_kept = cluster.sessions.as_ref().is_some_and(|kept| kept.continuity.acknowledged_since <= epoch);
        self.count(match (is_kept, cluster.history.len() > promotions + 1) {
            (true, false) => "sessions moved",
            (true, true) => "sessions moved past a missed leader",
            (false, _) => "sessions ended",
        });
    }
}
