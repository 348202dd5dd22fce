//! Takes an idle cluster into sleep, and wakes it when work or a fault needs its Postgres. Any surprise on the way ends in a wake, so the
//! ordinary situations handle every fault. The wakes for clients come from the gateways' nodes instead.

use crate::assessments::streaming::is_streaming;
use crate::memory::Memory;
use crate::observed::{Observed, Presence};
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::MemberId;
use pgstead_types::Position;
use pgstead_types::record::{ClusterChange, ClusterRecord, MemberRecord, NodeService};
use pgstead_types::report::{MemberReport, PostgresSeen};
use pgstead_types::sleep::{RestSeen, SleepStage, SleepStep};

fn take(step: SleepStep) -> Plan {
    Plan::change(ClusterChange::Sleep { step })
}

fn wake(observed: &Observed, why: impl Into<String>) -> Plan {
    take(SleepStep::Wake { at: observed.wall, why: why.into() })
}

/// The member's readiness, if its node has looked since the last attempt began.
fn rest<'a>(cluster: &ClusterRecord, report: &'a MemberReport) -> Option<&'a RestSeen> {
    report.rest.as_ref().filter(|rest| rest.attempts == cluster.sleep.attempts)
}

/// Begins the sleep of a healthy cluster whose members have all been idle for `sleep_after`.
pub(crate) fn when_idle(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Plan {
    let is_idle = |member: &MemberId| {
        let report = observed.fresh(cluster, *member, policy).filter(|report| report.revision >= cluster.revision);
        report.and_then(|report| rest(cluster, report)).is_some_and(|rest| rest.is_idle)
    };
    let is_due = !cluster.spec.sleep_after.is_off() && cluster.may_act_unasked() && cluster.members.keys().all(is_idle);
    if is_due && why_awake(cluster, observed, policy).or_else(|| why_unhealthy(cluster, observed, policy)).is_none() {
        return take(SleepStep::Close);
    }
    Plan::default()
}

/// The first reason in the record or in a reachable member's report for which Postgres must run.
fn why_awake(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Option<String> {
    let of_member = |member: &MemberRecord| {
        let report = observed.fresh(cluster, member.id, policy)?;
        if report.incarnation() != Some(member.current()) || !report.troubles.is_empty() {
            return Some(format!("the data or the storage of {} is not healthy", member.name));
        }
        Some(rest(cluster, report)?.reasons.first()?.in_words(&member.name))
    };
    cluster.obstacle_to_sleep().map(String::from).or_else(|| cluster.members.values().find_map(of_member))
}

/// A cluster sleeps only with all of its copies, and with a sync set that lets the wake's election do without any one member that a
/// failover could.
fn why_unhealthy(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Option<String> {
    if let Some(away) = cluster.members.values().find(|member| observed.fresh(cluster, member.id, policy).is_none()) {
        return Some(format!("the node of {} is not reachable", away.name));
    }
    let leader = cluster.leadership.leader();
    let primary = leader.and_then(|leader| observed.last(cluster, leader)?.as_primary());
    let Some(primary) = primary.filter(|primary| primary.epoch == Some(cluster.epoch)) else {
        return Some("its leader is not running".into());
    };
    let mut standbys = cluster.members.values().filter(|member| Some(member.id) != leader);
    if let Some(behind) = standbys.find(|member| !is_streaming(cluster, observed, policy, primary, member)) {
        return Some(format!("{} does not stream", behind.name));
    }
    let is_degraded = cluster.config().is_none_or(|config| config.sync_set.needed < cluster.spec.needed());
    is_degraded.then(|| "its sync set is degraded".into())
}

/// Whether every standby's WAL on disk reaches `end`.
fn standbys_have(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
    end: Position,
) -> bool {
    cluster.members.keys().filter(|member| **member != leader).all(|member| {
        let position = observed.fresh(cluster, *member, policy).and_then(|report| report.as_standby()?.position);
        position.is_some_and(|position| position.timeline == end.timeline && position.lsn >= end.lsn)
    })
}

pub(crate) fn fall_asleep(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    stage: SleepStage,
    leader: MemberId,
) -> Plan {
    memory.set.interrupted();
    let began = memory.phase_began(cluster, observed.now);
    let Some(timeline) = cluster.config().map(|config| config.timeline) else { return Plan::default() };
    if let Some(why) = why_awake(cluster, observed, policy) {
        return wake(observed, why);
    }
    for member in cluster.members.values() {
        match observed.presence(member.node, policy) {
            Presence::Fresh => {}
            Presence::Doubtful { until } => return Plan::default().until(until),
            Presence::Gone | Presence::Silent { .. } => {
                return wake(observed, format!("the node of {} is not reachable", member.name));
            }
        }
    }
    let have = |lsn| standbys_have(cluster, observed, policy, leader, Position { timeline, lsn });
    let deadline = match stage {
        SleepStage::Closing => {
            if let Some(why) = why_unhealthy(cluster, observed, policy) {
                return wake(observed, why);
            }
            let quiet_at = |member: &MemberId| rest(cluster, observed.last(cluster, *member)?)?.quiet_at;
            // The standbys get every commit before the leader stops, so even an asynchronous cluster loses none if the stop is cut short.
            if cluster.members.keys().all(|member| quiet_at(member).is_some()) && quiet_at(&leader).is_some_and(have) {
                return take(SleepStep::Stop);
            }
            began + policy.checkpoint_deadline
        }
        SleepStage::Stopping => {
            match observed.last(cluster, leader).map(|report| &report.postgres) {
                Some(PostgresSeen::Down { clean: Some(clean) }) if clean.timeline == timeline => {
                    let checkpoint = Position { timeline, lsn: clean.checkpoint };
                    // A position beyond the start of the shutdown checkpoint means that the standby has that last record.
                    if have(pgstead_types::Lsn(clean.checkpoint.0.saturating_add(1))) {
                        return take(SleepStep::NoteAsleep { at: observed.wall, checkpoint });
                    }
                }
                Some(PostgresSeen::Down { .. } | PostgresSeen::Standby(_)) => {
                    return wake(observed, "its leader did not stop cleanly");
                }
                _ => {}
            }
            began + policy.restart_deadline
        }
    };
    match observed.now < deadline {
        true => Plan::default().until(deadline),
        false => wake(observed, "its standbys or repositories did not get the last WAL in time"),
    }
}

/// Wakes a sleeping cluster for work, and for a fault that would otherwise stay unrepaired until the next login.
pub(crate) fn watch(cluster: &ClusterRecord, observed: &Observed, policy: &Policy) -> Plan {
    if let Some(why) = why_awake(cluster, observed, policy) {
        return wake(observed, why);
    }
    // The restart of a daemon must not wake all clusters on its node.
    let patience = cluster.replace_after().map_or(policy.shrink_after, |after| after.min(policy.shrink_after));
    let mut plan = Plan::default();
    for member in cluster.members.values().filter(|member| observed.presence(member.node, policy) != Presence::Fresh) {
        let heard = observed.nodes.get(&member.node).map_or(observed.elected, |seen| seen.reported_at);
        let is_replaced = would_be_replaced(cluster, observed, member);
        if (is_replaced && observed.now >= heard + patience) || observed.locked_out.contains(&member.node) {
            return wake(observed, format!("the node of {} is lost", member.name));
        }
        if is_replaced {
            plan = plan.until(heard + patience);
        }
    }
    plan
}

/// Whether a running cluster would replace the member if its node stayed away. Otherwise a wake could repair nothing.
fn would_be_replaced(cluster: &ClusterRecord, observed: &Observed, member: &MemberRecord) -> bool {
    cluster.members.len() > 1
        && match observed.service_of(member.node) {
            NodeService::Open => cluster.replace_after().is_some(),
            NodeService::Cordoned => false,
            NodeService::Draining | NodeService::LockedOut => true,
        }
}

#[cfg(test)]
mod tests;
