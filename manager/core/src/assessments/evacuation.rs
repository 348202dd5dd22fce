//! Decides which nodes must be evacuated because they are drained or lost, and which of their members may start to move.
//!
//! A cluster moves one member at a time, except members of lost nodes. If a sync set has lost more standbys than it can spare,
//! none of them can leave until each has a successor.

use super::health::unfit;
use crate::observed::{Connection, Observed};
use crate::timeouts::Policy;
use pgstead_types::NodeId;
use pgstead_types::record::{ClusterRecord, MemberRecord, NodeRecord, NodeService, Request};
use pgstead_types::report::SenderSeen;
use std::time::Duration;

/// The reason why all members must move off a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Evacuation {
    Drained,
    /// The node has not reported for the duration `silent`.
    Lost {
        silent: Duration,
    },
}

pub fn evacuation_reason(node: &NodeRecord, observed: &Observed, policy: &Policy) -> Option<Evacuation> {
    match node.service {
        NodeService::Draining => Some(Evacuation::Drained),
        NodeService::LockedOut => Some(Evacuation::Lost { silent: Duration::MAX }),
        // The members of a cordoned node are not replaced when it goes silent: the operator knows about the node and expects it back.
        NodeService::Cordoned => None,
        NodeService::Open => silence(node.id, observed, policy).map(|silent| Evacuation::Lost { silent }),
    }
}

/// Whether a member may start to leave its node now. A leader starts with a switchover, and a standby with a move.
pub fn may_leave(
    cluster: &ClusterRecord,
    member: &MemberRecord,
    why: Evacuation,
    observed: &Observed,
    policy: &Policy,
) -> bool {
    // A lost leader is replaced by an election instead. A cluster's only member cannot be replaced.
    if matches!(why, Evacuation::Lost { .. })
        && (!is_given_up(cluster, member, observed, policy) || cluster.spec.members == 1)
    {
        return false;
    }
    obstacle_to_leaving(cluster, member, observed, policy).is_none()
}

/// Whether a standby's node has been unreachable for `shrink_after`, so that the cluster arranges to go on without it.
pub(crate) fn is_lost(cluster: &ClusterRecord, member: &MemberRecord, observed: &Observed, policy: &Policy) -> bool {
    standby_silence(cluster, member, observed, policy).is_some_and(|silent| silent >= policy.shrink_after)
}

/// Whether a standby is no longer expected back: its node has been unreachable for `replace_after`, or is locked out.
pub(crate) fn is_given_up(
    cluster: &ClusterRecord,
    member: &MemberRecord,
    observed: &Observed,
    policy: &Policy,
) -> bool {
    standby_silence(cluster, member, observed, policy).is_some_and(|silent| {
        observed.locked_out.contains(&member.node) || cluster.replace_after().is_some_and(|after| silent >= after)
    })
}

/// Whether the member's departure is a move or a repair. Replacing a lost or broken standby is a repair. It does not wait for restarts,
/// other moves or leaving members, because these may be waiting for that standby.
pub fn request_to_leave(
    cluster: &ClusterRecord,
    member: &MemberRecord,
    observed: &Observed,
    policy: &Policy,
) -> Request {
    let is_broken = cluster.leadership.leader() != Some(member.id) && unfit(cluster, observed).contains(&member.id);
    let is_repair = (is_lost(cluster, member, observed, policy) || is_broken) && cluster.is_surplus_marked();
    if is_repair { Request::Repair } else { Request::Move }
}

/// Why a member cannot begin to leave its node now, in words for the operator.
pub fn obstacle_to_leaving(
    cluster: &ClusterRecord,
    member: &MemberRecord,
    observed: &Observed,
    policy: &Policy,
) -> Option<&'static str> {
    let request = request_to_leave(cluster, member, observed, policy);
    match () {
        () if !cluster.may_change_members() => {
            Some("the cluster has no confirmed leader now; its members can move once it has one")
        }
        () if cluster.is_leaving(member.id) => {
            Some("it is already leaving, as soon as enough other standbys are healthy and have caught up")
        }
        () if cluster.moves().any(|moving| moving.member == member.id) => {
            Some("it is already being replaced, and the new member must catch up first")
        }
        () if cluster.moves().any(|moving| moving.to == member.id) => {
            Some("it is the new member of a move; wait for that to finish")
        }
        () if let Some(activity) = cluster.obstacle_to(request) => Some(activity.in_words()),
        () if request == Request::Move && !cluster.only_moves() => {
            Some("members are already joining or leaving; wait for that to finish")
        }
        () => None,
    }
}

/// How long the node of a standby has been unreachable. `None` for a leader, a stopped member, and a standby that still streams.
pub(crate) fn standby_silence(
    cluster: &ClusterRecord,
    member: &MemberRecord,
    observed: &Observed,
    policy: &Policy,
) -> Option<Duration> {
    let leads = cluster.leadership.leader() == Some(member.id);
    if observed.locked_out.contains(&member.node) {
        return (!leads).then_some(Duration::MAX);
    }
    silence(member.node, observed, policy)
        .filter(|_| !leads && !cluster.is_stopped(member.id) && !is_streaming(cluster, member, observed))
}

/// Whether a move is still copying the new member that will replace `member`.
pub fn is_being_copied(cluster: &ClusterRecord, member: &MemberRecord) -> bool {
    let counts = |incarnation| cluster.config().is_some_and(|config| config.sync_set.members.contains(&incarnation));
    let new = cluster.moves().find(|moving| moving.member == member.id).and_then(|it| cluster.members.get(&it.to));
    // In a move, a new member in the leader's zone never joins the sync set. So its copy also counts as complete once the old member is
    // marked as leaving.
    new.is_some_and(|new| !counts(new.current())) && !cluster.is_leaving(member.id)
}

/// How long a node has not reported. `None` while its reports arrive.
fn silence(node: NodeId, observed: &Observed, policy: &Policy) -> Option<Duration> {
    let reported_at = match observed.nodes.get(&node) {
        Some(seen)
            if seen.connection == Connection::Open && observed.now.since(seen.reported_at) < policy.suspicion =>
        {
            return None;
        }
        // Silence counts only from this controller's election, because it received no reports before.
        Some(seen) => seen.reported_at.max(observed.elected),
        None => observed.elected,
    };
    Some(observed.now.since(reported_at))
}

/// Whether the standby's Postgres may still stream although its daemon is unreachable. True if the leader's report does not tell.
fn is_streaming(cluster: &ClusterRecord, member: &MemberRecord, observed: &Observed) -> bool {
    // No commit waits for a member of a standby cluster or for a cascaded standby, so its node's silence is enough.
    if cluster.following.is_some() || cluster.relay_of(member.id).is_some() {
        return false;
    }
    let leader = cluster.leader().and_then(|leader| observed.last(cluster, leader.id));
    let Some(primary) = leader.and_then(|report| report.as_primary()) else { return true };
    let streams = |sender: &SenderSeen| sender.incarnation == Some(member.current()) && sender.streaming;
    primary.senders.iter().any(streams)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{World, lag, member, world};
    use pgstead_types::OperationId;
    use pgstead_types::record::{Moving, Standing};

    /// `a` leads `b`, `c` and `d`, and `d` is replacing `b`. The nodes of `b` and `c` are lost.
    fn two_lost() -> World {
        let moving = Moving { operation: OperationId::from_u128(9), member: member("b"), to: member("d") };
        let all = world().leader("a").standby("b", lag(0)).standby("c", lag(0)).standby("d", lag(0));
        let all = all.recorded(|record| {
            record.spec.members = 3;
            record.moving = Some(moving);
            record.members.get_mut(&member("d")).unwrap().standing = Standing::Joining;
        });
        all.with_primary(|primary| {
            let lost = [member("b"), member("c")];
            primary
                .senders
                .retain(|sender| sender.incarnation.is_none_or(|incarnation| !lost.contains(&incarnation.member)));
        })
        .gone("b")
        .gone("c")
    }
    fn may(world: &World, name: &str, why: Evacuation) -> bool {
        may_leave(&world.record, &world.record.members[&member(name)], why, &world.observed, &world.policy)
    }

    #[test]
    fn a_second_lost_member_is_replaced_while_the_first_one_is() {
        let after = world().record.spec.replace_after.0.unwrap();
        let lost = two_lost().later(after);
        let why = Evacuation::Lost { silent: after };
        assert!(may(&lost, "c", why) && may(&lost, "c", Evacuation::Drained));
        assert!(!may(&lost, "b", why), "it is being replaced");
        assert!(!may(&two_lost(), "c", why), "it may come back");
        // Once `c` is reachable again, its move must wait for the running one: a cluster moves reachable members one at a time.
        let here = lost.returned("c").later(Duration::ZERO);
        assert!(!may(&here, "c", Evacuation::Drained));
        let free = here.recorded(|record| {
            record.moving = None;
            record.spec.members = 4;
        });
        assert!(may(&free, "c", Evacuation::Drained));
    }
}
