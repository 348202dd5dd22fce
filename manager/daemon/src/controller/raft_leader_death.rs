//! Detects the death of the Raft leader from its closed connections, which is faster than Raft's election timeout.
//!
//! When a daemon exits, its host closes the daemon's connections and refuses new ones. Both signs together show that the process is gone. A
//! silent host gives neither; see `silent_hosts`. The first remaining voter then starts an election. Each further voter does so
//! only if those before it have not won. The new controller does not wait for a report from the dead node.

use crate::network::peers::Peers;
use crate::network::round_trips::RoundTrips;
use crate::network::server::Closed;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::{NodeId, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};

/// The time limit for the test connection to the Raft leader's port. A running host refuses it much sooner, after one round trip.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
/// The most test connections after one closed connection.
const PROBES_MAX: usize = 3;
/// After the Raft leader's death, voters start elections in turn. Each turn lasts this long, for one round of votes with its disk writes,
/// plus two round trips.
const TURN: Duration = Duration::from_millis(200);
/// How long after a refused connection a new controller still assumes that the node's daemon is down.
const FRESH: Duration = Duration::from_secs(2);

/// The nodes whose daemon is known to have exited, with the time at which that was seen. Clones share the map.
#[derive(Clone, Default)]
pub struct ExitedDaemons {
    nodes: Arc<Mutex<BTreeMap<NodeId, Tick>>>,
}

impl ExitedDaemons {
    fn note(&self, node: NodeId, at: Tick) {
        self.nodes.lock().expect("nothing panics while it holds the nodes").insert(node, at);
    }
    /// The nodes whose daemon was seen to exit within the last `FRESH`.
    pub fn recent(&self, now: Tick) -> BTreeSet<NodeId> {
        let mut nodes = self.nodes.lock().expect("nothing panics while it holds the nodes");
        nodes.retain(|_, at| now.since(*at) < FRESH);
        nodes.keys().copied().collect()
    }
}

pub async fn run(
    consensus: Consensus<TokioRuntime>,
    mut closed: mpsc::UnboundedReceiver<Closed>,
    ended: ExitedDaemons,
    peers: Peers,
    mut stop: watch::Receiver<bool>,
) {
    loop {
        let closed = tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => return,
            closed = closed.recv() => match closed { Some(closed) => closed, None => return },
        };
        peers.pulses().interrupt(closed.node);
        let limit = peers.with_round_trips(PROBE_TIMEOUT, 3, closed.node);
        // A leader that is cut off for a lock-out is as good as dead, and must not be contacted.
        let is_cut = peers.keys().check_id(closed.node).is_err();
        if consensus.leadership().leader != Some(closed.node)
            || !(is_cut || refuses_connections(&consensus, closed.node, limit).await)
        {
            continue;
        }
        tracing::info!(node = %closed.node, "the node that leads Raft has stopped");
        ended.note(closed.node, Tick::now());
        succeed_in_turn(&consensus, closed.node, peers.round_trips()).await;
    }
}

/// Starts an election when this node's turn has come, unless another voter has won before.
pub(super) async fn succeed_in_turn(consensus: &Consensus<TokioRuntime>, dead: NodeId, round_trips: &RoundTrips) {
    let mut voters = consensus.membership().voters;
    voters.retain(|voter| !consensus.record().is_witness(*voter));
    let Some(turn) = turn(&voters, dead, consensus.node()) else { return };
    tokio::time::sleep((TURN + 2 * round_trips.longest(Tick::now())) * turn).await;
    if let Err(why) = consensus.succeed(dead).await {
        tracing::info!(%why, "no early election");
    }
}

/// Whether the node's host is up and refuses connections to the daemon's port.
async fn refuses_connections(consensus: &Consensus<TokioRuntime>, node: NodeId, limit: Duration) -> bool {
    let record = consensus.record();
    let Some(at) = record.nodes.get(&node) else { return false };
    let attempts = async {
        for _ in 0..PROBES_MAX {
            // The kernel may close a dying process's connections before its listener, which accepts this one and then resets it.
            // A daemon that runs leaves it open, and waits for the handshake.
            let attempt = async { TcpStream::connect((at.host.as_str(), at.port)).await?.read_u8().await };
            if attempt.await.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused) {
                return true;
            }
        }
        false
    };
    tokio::time::timeout(limit, attempts).await.unwrap_or(false)
}

/// How many voters may start an election before this node does. `None` if this node is not a voter.
fn turn(voters: &BTreeSet<NodeId>, dead: NodeId, me: NodeId) -> Option<u32> {
    let position = voters.iter().filter(|voter| **voter != dead).position(|voter| *voter == me)?;
    u32::try_from(position).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u128) -> NodeId {
        NodeId::from_u128(number)
    }

    #[test]
    fn the_voters_that_are_left_take_turns() {
        let voters = [node(1), node(2), node(3)].into();
        assert_eq!(turn(&voters, node(1), node(2)), Some(0));
        assert_eq!(turn(&voters, node(1), node(3)), Some(1));
        assert_eq!(turn(&voters, node(1), node(4)), None, "a learner has no vote");
    }

    #[test]
    fn an_exited_daemon_is_forgotten_after_a_while() {
        let ended = ExitedDaemons::default();
        ended.note(node(1), Tick::from_millis(1000));
        assert_eq!(ended.recent(Tick::from_millis(1500)), [node(1)].into());
        assert_eq!(ended.recent(Tick::from_millis(9000)), BTreeSet::new());
    }
}
