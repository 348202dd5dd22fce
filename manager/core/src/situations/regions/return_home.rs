//! Decides when the leader returns to a region that comes earlier in `leader_regions`, and says why it has not returned yet.
//!
//! The target must have streamed without a break for a time that doubles with each return. So a region that keeps failing soon stays
//! without the leader, instead of pausing all writes again and again.

use super::memory::{RegionMemory, RegionPlan, RegionStep};
use crate::assessments::home_regions::{is_outside, region_of};
use crate::observed::Observed;
use crate::situations::switchover_check::check_switchover;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, MemberRecord, Record};
use pgstead_types::{Finding, FindingCode, Severity, Tick};
use std::time::Duration;

pub(super) fn plan(
    record: &Record,
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &RegionMemory,
    leader: &MemberRecord,
) -> RegionPlan {
    let (spec, region) = (&cluster.spec, region_of(observed, leader));
    let own_rank = spec.home_rank(region);
    // A leader outside `members_in` hands over without a wait, and has a finding of its own.
    if own_rank == 0 || cluster.switchover.is_some() || is_outside(cluster, observed, leader) {
        return RegionPlan::default();
    }
    let better = spec.leader_regions[..own_rank].join(" or ");
    let away = format!("the leader {} is in {region}, not in {better}", leader.name);
    let waits = |why: String| RegionPlan {
        step: None,
        findings: vec![Finding::info(FindingCode::LeaderNotHome, format!("{away}. {why}"))],
    };
    if !cluster.may_act_unasked() {
        return waits("It returns after the pause".to_string());
    }
    if cluster.planned.home.suspended {
        let (name, all) = (&spec.name, spec.leader_regions.join(","));
        return waits(format!(
            "A switchover with --to suspended its return; resume it with `pgstead cluster update {name} --leader-regions {all}`"
        ));
    }
    let rank = |member: &MemberRecord| spec.home_rank(region_of(observed, member));
    let mut at_home: Vec<&MemberRecord> = cluster.lasting_members().filter(|member| rank(member) < own_rank).collect();
    at_home.retain(|member| !cluster.never_leads(member.id));
    at_home.sort_by_key(|member| {
        (rank(member), std::cmp::Reverse(cluster.priority_of(member.id)), memory.streams_since(member.id))
    });
    let Some(first) = at_home.first() else {
        let text = format!("{away}. No member is there; add one with --members-in, or with `pgstead member move`");
        return RegionPlan { step: None, findings: vec![Finding::warning(FindingCode::LeaderNotHome, text)] };
    };
    let wait = cluster.planned.home.wait(policy.home_after, observed.wall);
    let mut ready = at_home.iter().filter_map(|member| {
        let since = memory.streams_since(member.id)?;
        obstacle_to_leading(record, cluster, observed, policy, member).is_none().then_some((*member, since + wait))
    });
    let Some(best) = ready.next() else {
        let why = obstacle_to_leading(record, cluster, observed, policy, first);
        let why = why.unwrap_or_else(|| format!("{} is not healthy", first.name));
        return waits(format!("It returns after a standby there has streamed for {} s. Now {why}", seconds(wait)));
    };
    // A standby in a later home region waits twice as long while a better one is on its way. That usually saves a switchover.
    let others = ready.map(|(member, due)| (member, due + wait));
    let (target, due): (&MemberRecord, Tick) =
        others.fold(best, |best, other| if other.1 < best.1 && observed.now < best.1 { other } else { best });
    let left = due.since(observed.now);
    if let Some((opens, _)) = spec.window().ok().flatten().map(|window| window.next(observed.wall.plus(left)))
        && opens > observed.wall.plus(left)
    {
        return waits(format!("It returns to {} in the maintenance window that begins at {opens}", target.name));
    }
    if !left.is_zero() {
        let doubled = match cluster.planned.home.recent_returns(observed.wall) {
            0 => String::new(),
            returns => format!(" (the wait has doubled with each recent return: {returns} so far)"),
        };
        let (name, left, wait) = (&target.name, seconds(left), seconds(wait));
        return waits(format!(
            "It returns to {name} in {left} s, when that standby has streamed for {wait} s{doubled}"
        ));
    }
    if cluster.members_surplus() > 0 || cluster.moving.is_some() {
        return waits("It returns when no member is being moved or removed".to_string());
    }
    let step = RegionStep::ReturnHome(target.id);
    let refused = memory
        .refusal(step)
        .map(|why| Finding::warning(FindingCode::LeaderNotHome, format!("{away}. It cannot return: {why}")));
    let begins = || Finding::info(FindingCode::LeaderNotHome, format!("{away}. It returns to {} now", target.name));
    RegionPlan {
        step: memory.may_try(step, observed.now).then_some(step),
        findings: vec![refused.unwrap_or_else(begins)],
    }
}

/// Why pgstead may not switch over to this standby now. An operator can overrule warnings, but an automatic switchover never does.
pub(super) fn obstacle_to_leading(
    record: &Record,
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: &MemberRecord,
) -> Option<String> {
    // A drain would send the leader away again.
    if let Some(node) = record.nodes.get(&member.node).filter(|node| !node.service.is_open()) {
        return Some(format!("the node of {} is {}", member.name, node.service.as_str()));
    }
    if cluster.planned.scheduled.is_some() {
        return Some("another switchover is scheduled".to_string());
    }
    let findings = check_switchover(cluster, observed, policy, Some(member.id)).findings;
    findings.into_iter().find(|finding| finding.severity >= Severity::Warning).map(|finding| finding.message)
}

fn seconds(time: Duration) -> u128 {
    time.as_millis().div_ceil(1000)
}
