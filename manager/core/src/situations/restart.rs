//! A restart of every member: standbys one at a time, each streaming again before the next, and the leader last, by
//! handing over to a standby.

use super::{new_epoch, settings};
use crate::judged::streaming::streams;
use crate::judged::{slots, software, survival};
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, EpochReason, MemberRecord, Restart, Standing};
use pgstead_types::report::{MemberReport, PrimarySeen};
use pgstead_types::{Finding, MemberId};

pub(crate) fn plan(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    restart: &Restart,
    leader: MemberId,
    primary: &PrimarySeen,
) -> Plan {
    let began = memory.phase_began(cluster, observed.now);
    let deadline = began + policy.restart_deadline;
    let late = observed.now >= deadline;
    if let Some(current) = restart.current {
        let Some(member) = cluster.members.get(&current) else {
            return Plan::change(ClusterChange::RestartMember { member: None });
        };
        // The next one waits for its word on settings that nobody was started with before.
        let judges = |report: &MemberReport| cluster.unproven.is_none() || report.settings.is_some();
        let back = observed
            .fresh(cluster, current, policy)
            .is_some_and(|report| report.restarts == member.restarts && judges(report))
            && (streams(primary, member) || current == leader);
        return match (back, late) {
            (true, _) => Plan::change(ClusterChange::RestartMember { member: None }),
            (false, true) => Plan::change(ClusterChange::EndRestart {
                failure: Some(format!("{} did not come back in time", member.name)),
            }),
            (false, false) => {
                let text = format!("restart: waiting for {} to stream again", member.name);
                Plan::wait(Finding::info("restart_waits", text).on_cluster(cluster.id).on_member(current))
                    .until(deadline)
            }
        };
    }
    // No standby starts with less than its leader had. So it goes first, and leads again: only a primary's start lowers them.
    let goes_first = restart.remaining.contains(&leader) && cluster.members.len() > 1;
    let lowers = if goes_first { lowers(cluster, observed, policy, leader) } else { Some(false) };
    if lowers.is_none() && !late {
        let text = "restart: waiting for the leader to report its settings";
        return Plan::wait(Finding::info("restart_waits", text).on_cluster(cluster.id).on_member(leader))
            .until(deadline);
    }
    if lowers == Some(true) {
        let absent = cluster.members.values().find(|member| member.id != leader && !streams(primary, member));
        return match absent {
            Some(absent) => wait_for(cluster, &absent.name, late, deadline),
            None => Plan::change(ClusterChange::RestartLeader { to: leader }),
        };
    }
    let standby = restart.remaining.iter().find(|id| **id != leader);
    if let Some(next) = standby {
        let Some(member) = cluster.members.get(next) else { return Plan::default() };
        if streams(primary, member) {
            return Plan::change(ClusterChange::RestartMember { member: Some(*next) });
        }
        return wait_for(cluster, &member.name, late, deadline);
    }
    if !restart.remaining.contains(&leader) || restarted_alone(cluster) {
        return Plan::change(ClusterChange::EndRestart { failure: None });
    }
    if cluster.members.len() == 1 {
        // Nobody to hand over to.
        return new_epoch::begin(cluster, observed, policy, EpochReason::Restart, Some(leader));
    }
    let lag = |member: &&MemberRecord| {
        let sender = primary.senders.iter().find(|sender| sender.incarnation == Some(member.current()));
        sender.and_then(|sender| sender.flushed)
    };
    let lacking = software::lacking(cluster, observed);
    // The applications are near the present leader.
    let neighbours = observed.neighbours(cluster, leader);
    let best = cluster.members.values().filter(|member| member.id != leader && streams(primary, member)).max_by_key(
        |member| {
            // One that leaves does so for another leader.
            (
                member.standing != Standing::Leaving,
                !lacking.contains(&member.id),
                neighbours.contains(&member.id),
                lag(member),
            )
        },
    );
    // Before it counts for an election, only the leader that goes down could elect it.
    let counts = |target: &MemberRecord| {
        cluster.config().is_some_and(|config| {
            config.asynchronous
                || (config.target.is_none() && survival::has_arrived(cluster, observed, primary, target))
        })
    };
    match best {
        Some(target) if !counts(target) && !late => wait_for(cluster, &target.name, late, deadline),
        Some(target) if !late && slots::waits_for_copies(cluster, observed, policy, leader, target.id) => {
            let text = format!("restart: waiting for {}'s copies of logical slots before it leads", target.name);
            Plan::wait(Finding::info("restart_waits", text).on_cluster(cluster.id)).until(deadline)
        }
        Some(target)
            if !late
                && slots::copies_by_another_start(
                    cluster,
                    observed,
                    policy,
                    &mut memory.started_again,
                    leader,
                    target,
                ) =>
        {
            Plan::change(ClusterChange::RestartMember { member: Some(target.id) })
        }
        Some(target) => Plan::change(ClusterChange::RestartLeader { to: target.id }),
        None => wait_for(cluster, "a standby", late, deadline),
    }
}

/// Settings that standbys share are to be lower than what the leader runs with. `None`: its node has not said so yet.
fn lowers(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, leader: MemberId) -> Option<bool> {
    let Some(unproven) = &cluster.unproven else { return Some(false) };
    // The record has the values before all changes. Members may have been restarted with others in between.
    let seen = settings::seen(cluster, observed, policy, unproven, cluster.members.get(&leader)?)?;
    Some(!seen.higher.is_empty())
}

/// The present epoch was begun by this restart.
fn restarted_alone(cluster: &ClusterRecord) -> bool {
    cluster.restart.as_ref().is_some_and(|restart| restart.leader_restarted_in == Some(cluster.epoch))
}

fn wait_for(cluster: &ClusterRecord, whom: &str, late: bool, deadline: pgstead_types::Tick) -> Plan {
    if late {
        return Plan::change(ClusterChange::EndRestart { failure: Some(format!("{whom} does not stream")) });
    }
    let text = format!("restart: waiting for {whom} to stream before the next member goes down");
    Plan::wait(Finding::info("restart_waits", text).on_cluster(cluster.id)).until(deadline)
}
