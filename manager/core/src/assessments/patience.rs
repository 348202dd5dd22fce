//! Applies the patience to a leader's silent host, and tells the pause of a host from its restart.

use crate::observed::{Connection, NodeSeen, Observed};
use crate::timeouts::Policy;
use pgstead_types::patience::PAUSE_MAX;
use pgstead_types::record::ClusterRecord;
use pgstead_types::{NodeId, Tick, WallTime};
use std::time::Duration;

/// The policy for one cluster, whose timeouts outlast a pause of its leader's host.
pub(crate) fn policy_for(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Policy {
    let wait_for = |node| observed.patience.wait_for(node, policy.patience, policy.lease, observed.wall);
    match cluster.leader().and_then(|leader| wait_for(leader.node)) {
        Some(wait) => Policy { patience: Some(wait), ..policy.outlasting(wait) },
        None => *policy,
    }
}

/// How the silence of a host is known.
#[derive(Clone, Copy)]
pub(crate) enum Proof {
    /// New connections have found no sign of life just now.
    Inquiry,
    /// Reports are missing. A pause may have begun a heartbeat after the last one, and TCP needs time to resume after it.
    Reports,
}

/// The time until which a leader on this unreachable node is kept. `None` if it has passed, or the daemon is known to have ended.
pub(crate) fn awaited_until(observed: &Observed, policy: &Policy, node: NodeId, proof: Proof) -> Option<Tick> {
    let patience = policy.patience.filter(|wait| !wait.is_zero())?;
    let has_ended = match observed.nodes.get(&node) {
        // After a silence, either end may have given up on a connection whose other end lives.
        Some(NodeSeen { connection: Connection::Closed { at }, reported_at, .. }) => {
            let heard = if observed.since <= *at { observed.since.max(*reported_at) } else { *reported_at };
            at.since(heard) < policy.suspicion
        }
        Some(_) => false,
        None => observed.ended.contains(&node) || observed.locked_out.contains(&node),
    };
    let margin = match proof {
        Proof::Inquiry => Duration::ZERO,
        Proof::Reports => policy.suspicion,
    };
    // The wait counts from the node's last report. Otherwise each stall of the controller would restart it, and delay the failover.
    let heard = observed.nodes.get(&node).map(|seen| seen.reported_at).or(observed.last_heard(node));
    let until = heard.unwrap_or(observed.since) + patience + margin;
    (!has_ended && observed.now < until).then_some(until)
}

/// Whether the node's daemon has run throughout a silence that its newest report has ended. `started_before` comes from the report
/// before that silence, which a new controller may lack.
pub(crate) fn has_only_paused(seen: &NodeSeen, started_before: Option<WallTime>, silence: Duration) -> bool {
    let Some(started) = seen.report.started_at else { return false };
    // A report may have waited in the network for the whole silence. Its clock then understates the daemon's age.
    let is_older = seen.report.trust.clock.is_some_and(|now| started.plus(silence) < now);
    silence <= PAUSE_MAX && (started_before == Some(started) || is_older)
}
