//! The controller's loop: gives the agenda its turns, and proposes the changes to Raft. A slow proposal for one cluster never delays
//! another cluster. On a node that is not the controller, the loop sets no timer.

use super::handle::ControllerHandle;
use super::lease_grants;
use super::raft_leader_death::ExitedDaemons;
use super::state::{State, TICK};
use crate::network::peers::Peers;
use crate::network::server::Closed;
use crate::tasks;
use pgstead_consensus::{Consensus, ProposeError, TokioRuntime};
use pgstead_core::{Policy, ProposalEnd};
use pgstead_types::record::Command;
use pgstead_types::{ClusterId, Finding, Tick};
use std::mem::take;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, watch};

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The loss of a zone raises findings in thousands of clusters. The API shows all of them, and the daemon logs this many a second.
const FINDINGS_LOGGED_MAX: usize = 200;

/// Starts the controller's task. The task acts only while this node leads Raft.
pub fn start(
    consensus: Consensus<TokioRuntime>,
    (policy, policy_when_chosen): (Policy, Policy),
    peers: &Peers,
    closed: mpsc::UnboundedReceiver<Closed>,
    ended: ExitedDaemons,
    mut stop: watch::Receiver<bool>,
) -> ControllerHandle {
    let (turn_wanted, lease_wanted) = (Notify::new(), Notify::new());
    let (round_trips, pulses) = (peers.round_trips().clone(), peers.pulses().clone());
    let (term, silence) = (Mutex::new(None), Mutex::new(None));
    let state = Arc::new(State {
        consensus,
        policy,
        policy_when_chosen,
        round_trips,
        pulses,
        ended,
        silence,
        term,
        turn_wanted,
        lease_wanted,
    });
    let handle = ControllerHandle(state.clone());
    tasks::spawn(async move {
        tokio::select! {
            biased;
            () = crate::stop_signal::stopped(&mut stop) => {}
            () = lease_grants::run(&state) => {}
            () = run(&state, closed) => {}
        }
    });
    handle
}

async fn run(state: &Arc<State>, mut closed: mpsc::UnboundedReceiver<Closed>) {
    let (mut record, mut leadership) = (state.consensus.watch_record(), state.consensus.watch_leadership());
    let mut log = FindingsLog::default();
    loop {
        std::iter::from_fn(|| closed.try_recv().ok()).for_each(|closed| on_closed(state, closed));
        let pause = take_turn(state, &mut log);
        if pause == Some(Duration::ZERO) {
            // Let the runtime read the waiting reports between two turns. Otherwise a long queue of decisions would look like silence.
            tokio::task::yield_now().await;
            continue;
        }
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { return },
            changed = record.changed(), if pause.is_some() => if changed.is_err() { return },
            Some(closed) = closed.recv() => on_closed(state, closed),
            () = state.turn_wanted.notified() => {}
            () = tokio::time::sleep(pause.unwrap_or(TICK)), if pause.is_some() => {}
        }
    }
}

/// Returns the time until the next turn, or `None` if this node is not the controller.
fn take_turn(state: &Arc<State>, log: &mut FindingsLog) -> Option<Duration> {
    let (number, planned, proposals, appeared) = state.with_term(|term, now| {
        state.take_turn(term, now);
        let latest = now + crate::host::pace::calc_next_beat(TICK);
        term.turn_planned = term.agenda.next_turn().unwrap_or(latest).clamp(now, latest);
        (term.number, term.turn_planned, take(&mut term.proposals), take(&mut term.appeared))
    })?;
    log.write(state, &appeared);
    for (cluster, command) in proposals {
        tasks::spawn(propose(state.clone(), number, cluster, command));
    }
    Some(planned.since(Tick::now()))
}

fn on_closed(state: &State, Closed { node, connection }: Closed) {
    let was_current = state.with_term(|term, now| {
        term.closed.insert(node, connection);
        // The end of an old connection means nothing if the node already reports on a newer one.
        term.connections.get(&node) == Some(&connection) && term.agenda.on_closed(node, now)
    });
    if was_current == Some(true) {
        tracing::info!(%node, "a node closed its connection");
    }
}

async fn propose(state: Arc<State>, number: u64, id: ClusterId, command: Command) {
    let end = match state.consensus.propose(command, PROPOSE_TIMEOUT).await {
        Ok(Ok(_)) => ProposalEnd::Recorded,
        Ok(Err(refusal)) => {
            tracing::info!(cluster = %name_of(&state, id), %refusal, "a change was refused; deciding again");
            ProposalEnd::Refused
        }
        Err(why @ ProposeError::NotLeader { .. }) => {
            tracing::info!(cluster = %name_of(&state, id), %why, "not recorded");
            ProposalEnd::Unknown
        }
        Err(why) => {
            // A lost quorum can last long, and `network::reachability` has already logged it.
            if !matches!(why, ProposeError::NoQuorum) {
                tracing::warn!(cluster = %name_of(&state, id), %why, "not recorded");
            }
            // This node stays the controller even without a Raft quorum, so pause before it proposes the change again.
            tokio::time::sleep(TICK).await;
            ProposalEnd::Unknown
        }
    };
    state.with_term(|term, now| {
        if term.number == number {
            term.agenda.on_proposal_ended(id, end, now);
        }
    });
}

fn name_of(state: &State, id: ClusterId) -> String {
    state.consensus.record().clusters.get(&id).map_or_else(|| id.to_string(), |cluster| cluster.spec.name.clone())
}

/// Counts the findings that have appeared in the current second.
#[derive(Default)]
struct FindingsLog {
    since: Tick,
    count: usize,
}

impl FindingsLog {
    fn write(&mut self, state: &State, appeared: &[(ClusterId, Finding)]) {
        let now = Tick::now();
        if now.since(self.since) >= Duration::from_secs(1) {
            if self.count > FINDINGS_LOGGED_MAX {
                let count = self.count - FINDINGS_LOGGED_MAX;
                tracing::info!(
                    count,
                    "more findings appeared than the log takes; `pgstead status` shows the current ones"
                );
            }
            *self = Self { since: now, count: 0 };
        }
        for (id, finding) in appeared.iter().take(FINDINGS_LOGGED_MAX.saturating_sub(self.count)) {
            tracing::info!(cluster = %name_of(state, *id), finding = %finding.code, "{}", finding.message);
        }
        self.count += appeared.len();
    }
}
