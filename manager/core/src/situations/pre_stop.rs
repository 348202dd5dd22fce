//! Lets a node run its hook `pre-stop` before one of its members stops by plan (`docs/decisions/0099-hooks-run-beside-the-member.md`).
//!
//! Only the step that would stop the member, or hold its clients, is put off. A lost leader is noticed before this file is asked.

use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::hooks::PRE_STOP_TIME_MAX;
use pgstead_types::record::{ByHandStep, ClusterChange, ClusterRecord};
use pgstead_types::{Finding, FindingCode, MemberId};
use std::time::Duration;

/// The time for the announcement to reach the node, and for the node's report to come back.
const MARGIN: Duration = Duration::from_secs(2);

/// The plan that announces the member's stop, or waits for its hook. `None` if the member may stop now.
pub(crate) fn wait(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    member: MemberId,
) -> Option<Plan> {
    let held = cluster.members.get(&member)?;
    let hooks = &observed.nodes.get(&held.node)?.report.hooks;
    if !hooks.has_pre_stop || observed.fresh(cluster, member, policy).is_none() {
        return None;
    }
    let Some(stop) = cluster.announced_stop(member) else {
        return cluster.stop_cause(member).map(|_| Plan::change(ClusterChange::AnnounceStop { member }));
    };
    // The time counts from the first wait, so a daemon that restarts and runs the hook again does not extend it.
    memory.stops.retain(|_, (member, _)| cluster.announced_stop(*member).is_some());
    let until = memory.stops.entry(stop.revision).or_insert((member, observed.now)).1 + PRE_STOP_TIME_MAX + MARGIN;
    if hooks.ended.contains(&(cluster.id, stop.revision)) || observed.now >= until {
        return None;
    }
    let text = format!("the planned stop of {} waits for the hook pre-stop on its node", held.name);
    Some(
        Plan::wait(Finding::info(FindingCode::AwaitingHook, text).on_cluster(cluster.id).on_member(member))
            .until(until),
    )
}

/// Puts off a plan that restarts, stops or removes a standby, until the standby's hook has ended.
pub(crate) fn before_standby_stops(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    mut plan: Plan,
) -> Plan {
    let member = match plan.change {
        Some(
            ClusterChange::RestartMember { member: Some(member) } | ClusterChange::RemoveMember { member, lost: false },
        ) => member,
        Some(ClusterChange::ByHand { member, step: ByHandStep::Begin | ByHandStep::Hold })
            if observed.fresh(cluster, member, policy).is_some_and(|report| report.as_standby().is_some())
                && cluster.member_operation(member).is_some_and(|task| !task.handed_over) =>
        {
            member
        }
        _ => return plan,
    };
    let Some(waiting) = wait(cluster, observed, policy, memory, member) else { return plan };
    plan.change = waiting.change;
    plan.findings.extend(waiting.findings);
    waiting.wake_at.into_iter().fold(plan, Plan::until)
}
