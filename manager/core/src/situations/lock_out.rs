//! Answers two questions about the lock-out of a node: what it would do to a cluster, and whether the cluster's members have cut it off.
//! The lock-out itself needs no plan of its own: the node counts as gone, and its members as lost.

use super::forced_failover::{CandidateSeen, could_serve, wal_end};
use crate::assessments::promises::reachable_with_data;
use crate::assessments::streaming::streams;
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, MemberRecord};
use pgstead_types::report::PostgresSeen;
use pgstead_types::spec::Durability;
use pgstead_types::{Incarnation, MemberId, NodeId};
use std::collections::BTreeSet;

/// The effect of a lock-out on a cluster that has a member on the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outlook {
    /// The cluster loses a standby, and commits continue.
    Continues,
    /// Another member is elected.
    FailsOver,
    /// Too few standbys are left, so commits wait until durability `available` gives them up.
    Degrades,
    /// The leader stays, but commits wait until a new standby is built.
    WaitsForStandby,
    /// The other members cannot elect and confirm a leader. `force` is the best target of a forced failover, if one is reachable.
    Stops { force: Option<MemberId> },
    /// The cluster has no other member.
    OnlyMember,
}

/// Forecasts the lock-out of `node`. `None` if the cluster has no member there.
/// Without a controller's reports, `observed` is empty, and the members on the `answering` nodes are assumed to have their data.
pub fn forecast_lock_out(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    node: NodeId,
    answering: &BTreeSet<NodeId>,
) -> Option<Outlook> {
    let lost = cluster.member_on(node)?.id;
    if cluster.members.len() == 1 {
        return Some(Outlook::OnlyMember);
    }
    let mut here: BTreeSet<Incarnation> = match observed.nodes.is_empty() {
        true => {
            cluster.members.values().filter(|held| answering.contains(&held.node)).map(|held| held.current()).collect()
        }
        false => reachable_with_data(cluster, observed, policy),
    };
    here.retain(|incarnation| incarnation.member != lost);
    let seen = |incarnation: &Incarnation| CandidateSeen {
        member: incarnation.member,
        here: true,
        reaches: observed.last(cluster, incarnation.member).and_then(wal_end),
    };
    let candidates: Vec<CandidateSeen> = here.iter().map(seen).collect();
    let leader = cluster.leadership.leader().filter(|leader| here.iter().any(|held| held.member == *leader));
    // `could_elect` alone is not enough: one standby can elect itself, but cannot confirm its epoch without another.
    let can_elect = crate::assessments::lease::could_elect(cluster, &here).is_ok();
    Some(match (could_serve(cluster, observed, &here, &candidates), leader) {
        (true, Some(_)) => Outlook::Continues,
        (true, None) => Outlook::FailsOver,
        (false, _) if can_elect && cluster.spec.durability == Durability::Available => Outlook::Degrades,
        (false, Some(_)) if cluster.is_confirmed() => Outlook::WaitsForStandby,
        (false, _) => {
            Outlook::Stops { force: candidates.iter().max_by_key(|seen| seen.reaches).map(|seen| seen.member) }
        }
    })
}

/// The members that may still send WAL to a locked-out host, because they have not reported the trust serial of the lock-out.
/// A new password must wait for them, or its verifier would reach the intruder in that WAL.
pub fn members_behind_lock_out<'a>(
    cluster: &'a ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    serial: u64,
) -> Vec<&'a MemberRecord> {
    let primary = cluster.leadership.leader().and_then(|leader| observed.last(cluster, leader)?.as_primary());
    let may_send = |member: &MemberRecord| match observed.fresh(cluster, member.id, policy) {
        // A Postgres that is down, or is being copied, loads the present keys when it starts.
        Some(report) => !matches!(report.postgres, PostgresSeen::Down { .. }),
        // An unreachable member can pass the new WAL on only if it still receives WAL.
        None => {
            cluster.leadership.leader() == Some(member.id)
                || cluster.relay_of(member.id).is_some()
                || primary.is_some_and(|primary| streams(primary, member))
        }
    };
    let is_behind = |member: &&MemberRecord| {
        let has_loaded = observed.last(cluster, member.id).is_some_and(|report| report.trust_serial >= serial);
        !observed.locked_out.contains(&member.node) && !has_loaded && may_send(member)
    };
    cluster.members.values().filter(is_behind).collect()
}

#[cfg(test)]
mod tests;
