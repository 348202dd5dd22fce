//! Runs the requested operations of a cluster with a head: its creation, restarts, moves, and changes of its spec.

use crate::assessments::following::Replaying;
use crate::assessments::streaming::CAUGHT_UP;
use crate::assessments::{evacuation, health};
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::situations::{remove_members, settings};
use crate::timeouts::Policy;
use pgstead_types::MemberId;
use pgstead_types::record::{ClusterChange, ClusterRecord, MemberRecord, Restart, Standing};
use std::cmp::Reverse;
use std::collections::BTreeSet;

pub(super) fn plan(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    head: MemberId,
) -> Plan {
    if let Some(restart) = &cluster.restart {
        let current = restart.current.and_then(|id| cluster.members.get(&id));
        if let Some(current) = current.filter(|_| cluster.previous_environment().is_some()) {
            return prove_environment(cluster, observed, policy, memory, current);
        }
        return Plan { change: next_restart(cluster, observed, policy, restart, head), ..Plan::default() };
    }
    let Some(head) = Replaying::of(cluster, observed, policy, head) else { return Plan::default() };
    let copies = full_copies(cluster, observed, policy, head);
    if cluster.may_change_members()
        && let Some(change) = next_removal(cluster, observed, policy, &copies)
    {
        return Plan::change(change);
    }
    let all_follow = Replaying::all(cluster, observed, policy).iter().filter(|one| one.is_following()).count()
        == cluster.members.len();
    let is_updated = cluster.members_surplus() == 0
        && cluster.members.values().all(|member| member.standing != Standing::Joining || copies.contains(&member.id))
        && remove_members::volumes_are_as_asked(cluster, observed)
        && settings::are_loaded(cluster, observed, policy);
    let moved = cluster.moves().find(|moving| !cluster.members.contains_key(&moving.member));
    let ended = (cluster.creating.filter(|_| all_follow))
        .or(cluster.updating.filter(|_| is_updated))
        .or(moved.map(|moving| moving.operation));
    match (ended, cluster.planned.restart) {
        (None, Some(planned)) => settings::planned_restart(cluster, observed, policy, planned),
        _ => Plan { ended: ended.map(|operation| (operation, None)), ..Plan::default() },
    }
}

/// The healthy members that have the head's WAL, or nearly all of it while they stream.
fn full_copies(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    head: Replaying<'_>,
) -> BTreeSet<MemberId> {
    let is_close = |one: &Replaying<'_>| {
        one.member.id == head.member.id
            || (one.is_following() && head.seen.wal.end.lsn.bytes_since(one.seen.wal.end.lsn) <= CAUGHT_UP)
    };
    let close = Replaying::all(cluster, observed, policy).into_iter().filter(is_close).map(|one| one.member.id);
    close.filter(|id| health::is_healthy(cluster, observed, policy, *id)).collect()
}

/// Restarts one member at a time, the head last.
fn next_restart(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    restart: &Restart,
    head: MemberId,
) -> Option<ClusterChange> {
    let Some(current) = restart.current.and_then(|id| cluster.members.get(&id)) else {
        return Some(match restart.remaining.iter().copied().min_by_key(|member| *member == head) {
            Some(member) => ClusterChange::RestartMember { member: Some(member) },
            None => ClusterChange::EndRestart { failure: None },
        });
    };
    if is_lost(cluster, observed, policy, current) {
        return Some(ClusterChange::EndRestart {
            failure: Some(format!("{} is unreachable or unhealthy", current.name)),
        });
    }
    restarted(cluster, observed, policy, current).map(|_| ClusterChange::RestartMember { member: None })
}

/// Waits until the restarted member streams with the new runtime or image. Both go back if it does not.
fn prove_environment(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    current: &MemberRecord,
) -> Plan {
    let go_back = |why: &str| Plan::change(settings::revert(cluster, observed, policy, current.id, why.to_string()));
    let deadline = memory.phase_began(cluster, observed.now) + policy.restart_deadline;
    if is_lost(cluster, observed, policy, current) {
        go_back("it is unreachable or unhealthy")
    } else if restarted(cluster, observed, policy, current).is_some_and(|again| again.is_following()) {
        Plan::change(ClusterChange::RestartMember { member: None })
    } else if observed.now >= deadline {
        go_back("it did not stream again in time")
    } else {
        Plan::default().until(deadline)
    }
}

fn is_lost(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, member: &MemberRecord) -> bool {
    !observed.may_report_soon(member.node, policy) || health::unfit(cluster, observed).contains(&member.id)
}

/// The member, if it runs again after its restart and has its upstream.
fn restarted<'a>(
    cluster: &'a ClusterRecord,
    observed: &'a Observed,
    policy: &Policy,
    member: &MemberRecord,
) -> Option<Replaying<'a>> {
    // The report of its settings must come first, so that settings with which it does not start reach no other member.
    Replaying::of(cluster, observed, policy, member.id).filter(|again| {
        again.report.restarts >= member.restarts && again.has_upstream() && again.report.settings.is_some()
    })
}

/// The next step by which a moved or surplus member leaves: it is marked, it is removed, and its volume is released.
fn next_removal(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    copies: &BTreeSet<MemberId>,
) -> Option<ClusterChange> {
    let is_head = |member: &MemberRecord| cluster.leadership.head() == Some(member.id);
    for moving in cluster
        .moves()
        .filter(|moving| cluster.members.contains_key(&moving.member) && !cluster.is_leaving(moving.member))
    {
        let to = cluster.members.get(&moving.to)?;
        if copies.contains(&to.id) {
            return Some(ClusterChange::MarkLeaving { member: moving.member, instead_of: None });
        }
        if evacuation::is_given_up(cluster, to, observed, policy) {
            return Some(ClusterChange::CancelMove {
                operation: moving.operation,
                why: format!("{} is lost", to.name),
            });
        }
    }
    if !cluster.is_surplus_marked() {
        let usefulness = |member: &&MemberRecord| (is_head(member), copies.contains(&member.id), Reverse(member.id));
        let member = cluster.lasting_members().min_by_key(usefulness)?.id;
        return Some(ClusterChange::MarkLeaving { member, instead_of: None });
    }
    let staying = copies.iter().filter(|id| !cluster.is_leaving(**id) && !cluster.is_extra(**id)).count();
    if staying < usize::from(cluster.spec.members.min(2)) {
        return None;
    }
    match cluster.members.values().find(|member| cluster.is_leaving(member.id) && !is_head(member)) {
        Some(member) => {
            let lost = observed.fresh(cluster, member.id, policy).is_none();
            Some(ClusterChange::RemoveMember { member: member.id, lost })
        }
        // The volume may hold commits of a promotion that the recovered record lacks.
        None if cluster.recovering().is_some() => None,
        None => remove_members::release_next(cluster, observed, policy),
    }
}
