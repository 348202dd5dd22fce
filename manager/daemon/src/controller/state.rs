//! The controller's state on this node: the agenda of the current Raft term, behind one lock.
//!
//! The task that receives a report applies it here, so a heartbeat wakes no other task. Decisions and lease grants hold the same lock, so
//! no decision overlooks a lease.

use super::raft_leader_death::ExitedDaemons;
use crate::network::pulses::Pulses;
use crate::network::round_trips::RoundTrips;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_core::{Agenda, Policy, Silence};
use pgstead_types::lease::LeaseGrant;
use pgstead_types::record::{Command, Record};
use pgstead_types::{ClusterId, Finding, NodeId, Tick, WallTime};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// The longest time between two turns.
pub(super) const TICK: Duration = Duration::from_millis(250);
/// If a turn comes this late, the controller's process was not running.
const STALL: Duration = Duration::from_millis(400);

pub(super) struct State {
    pub consensus: Consensus<TokioRuntime>,
    /// The time limits from `node.toml`, before distance and size are added.
    pub policy: Policy,
    /// The same without `suspicion_ms`, which a chosen patience replaces.
    pub policy_when_chosen: Policy,
    pub round_trips: RoundTrips,
    pub pulses: Pulses,
    /// The daemons that this node saw exit before it became the controller.
    pub ended: ExitedDaemons,
    /// The result of this node's last inquiry about a controller, for the case that it succeeds that controller.
    pub silence: Mutex<Option<Silence>>,
    pub term: Mutex<Option<Term>>,
    pub turn_wanted: Notify,
    pub lease_wanted: Notify,
}

/// The state of one Raft term in which this node leads. Another node may have been the controller between two terms.
pub(super) struct Term {
    pub number: u64,
    pub agenda: Agenda,
    /// The connection of each node's last report, and the last of its report connections that has closed.
    pub connections: BTreeMap<NodeId, u64>,
    pub closed: BTreeMap<NodeId, u64>,
    pub lease_requests: Vec<(NodeId, oneshot::Sender<LeaseGrant>)>,
    /// The results of turns, which the loop proposes and logs outside the lock.
    pub proposals: Vec<(ClusterId, Command)>,
    pub appeared: Vec<(ClusterId, Finding)>,
    /// The time at which the loop takes its next turn unless it is woken.
    pub turn_planned: Tick,
    /// The longest round trip to a node, and when it was looked up.
    distance: (Duration, Tick),
}

impl State {
    /// Runs `act` on the current term, and wakes the loop if that makes work for it. `None` unless this node leads Raft.
    pub fn with_term<T>(&self, act: impl FnOnce(&mut Term, Tick) -> T) -> Option<T> {
        let mut held = self.term.lock().expect("nothing panics while it holds the controller's state");
        // The order matters: all leases of earlier controllers began before `now`.
        let leadership = self.consensus.leadership();
        let now = Tick::now();
        if !leadership.am_leader {
            if held.take().is_some() {
                tracing::info!(node = %self.consensus.node(), "this node is not the controller any more");
            }
            return None;
        }
        held.take_if(|term| term.number != leadership.term);
        let term = held.get_or_insert_with(|| self.begin(leadership.term, now));
        let late = now.since(term.turn_planned);
        if late > STALL {
            tracing::warn!(late_ms = late.as_millis() as u64, "this process did not run for a while");
            term.agenda.on_stall(now);
            term.turn_planned = now;
        }
        let result = act(term, now);
        let has_results = !term.proposals.is_empty() || !term.appeared.is_empty();
        if has_results || term.agenda.next_turn().is_some_and(|at| at.max(now) < term.turn_planned) {
            self.turn_wanted.notify_one();
        }
        Some(result)
    }

    pub fn policy_under(&self, record: &Record) -> Policy {
        if record.patience.chosen.is_some() { self.policy_when_chosen } else { self.policy }
    }

    fn begin(&self, number: u64, now: Tick) -> Term {
        tracing::info!(node = %self.consensus.node(), "this node is the controller now");
        let mut term = Term {
            number,
            agenda: Agenda::new(now, self.policy_under(&self.consensus.record()), self.ended.recent(now)),
            connections: BTreeMap::new(),
            closed: BTreeMap::new(),
            lease_requests: Vec::new(),
            proposals: Vec::new(),
            appeared: Vec::new(),
            turn_planned: now + TICK,
            distance: (self.round_trips.longest(now), now),
        };
        if let Some((node, heard)) = self.pulses.last_controller() {
            term.agenda.on_predecessor(node, heard);
        }
        let silence = self.silence.lock().expect("nothing panics while it holds the silence").take();
        if let Some(silence) = silence.filter(|silence| !self.pulses.is_heard_since(silence.node, silence.since)) {
            term.agenda.on_silence(silence, now);
        }
        self.take_turn(&mut term, now);
        term
    }

    pub fn take_turn(&self, term: &mut Term, now: Tick) {
        if now.since(term.distance.1) >= TICK {
            term.distance = (self.round_trips.longest(now), now);
        }
        let record = self.consensus.record();
        let mut policy = self.policy_under(&record).at_distance(term.distance.0).at_size(record.nodes.len());
        policy.lease = record.base_lease();
        let turn = term.agenda.turn(&record, policy, now, WallTime::now());
        term.proposals.extend(turn.proposals);
        term.appeared.extend(turn.appeared);
    }
}
