//! Plans a rolling restart. Standbys restart one at a time, and each must stream again before the next. The leader goes last, by a
//! switchover.

use super::{new_epoch, settings};
use crate::assessments::streaming::streams;
use crate::assessments::{missing_software, needed_leader, planned_stop, slots, zone_survival};
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, EpochReason, MemberRecord, Restart, Standing};
use pgstead_types::report::{MemberReport, PrimarySeen};
use pgstead_types::{Finding, FindingCode, MemberId};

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
    let recovers = restart.current.is_some_and(|member| {
        // An image that hangs at its start is taken back. A clean stop leaves little to recover.
        cluster.previous_environment().is_none() && needed_leader::is_starting(cluster, observed, policy, member)
    });
    let started = memory.starts.note(recovers, observed.now);
    let deadline = match recovers {
        true => began + policy.recovery_patience,
        false => started.max(began) + policy.restart_deadline,
    };
    let late = observed.now >= deadline;
    if let Some(current) = restart.current {
        let Some(member) = cluster.members.get(&current) else {
            return Plan::change(ClusterChange::RestartMember { member: None });
        };
        // After a change of settings, a rolling restart goes on to the next member only when the last one has reported whether it could
        // start with the new settings.
        let judges = |report: &MemberReport| cluster.unproven.is_none() || report.settings.is_some();
        let back = observed
            .fresh(cluster, current, policy)
            .is_some_and(|report| report.restarts == member.restarts && judges(report))
            && (streams(primary, member) || current == leader);
        return match (back, late) {
            (true, _) => Plan::change(ClusterChange::RestartMember { member: None }),
            (false, true) if cluster.previous_environment().is_some() => {
                let why = "it did not stream again in time".to_string();
                Plan::change(settings::revert(cluster, observed, policy, current, why))
            }
            (false, true) => Plan::change(ClusterChange::EndRestart {
                failure: Some(format!("{} did not come back in time", member.name)),
            }),
            (false, false) => {
                let text = format!("restart: waiting for {} to stream again", member.name);
                Plan::wait(Finding::info(FindingCode::RestartWaits, text).on_cluster(cluster.id).on_member(current))
                    .until(deadline)
            }
        };
    }
    // A standby cannot run with a lower `max_connections` or similar setting than its primary. To lower one, the leader restarts first and
    // leads again.
    let goes_first = restart.remaining.contains(&leader) && cluster.members.len() > 1;
    let lowers = if goes_first { lowers(cluster, observed, policy, leader) } else { Some(false) };
    if lowers.is_none() && !late {
        let text = "restart: waiting for the leader to report its settings";
        return Plan::wait(Finding::info(FindingCode::RestartWaits, text).on_cluster(cluster.id).on_member(leader))
            .until(deadline);
    }
    if lowers == Some(true) {
        let mut standbys =
            cluster.members.values().filter(|member| !cluster.extras.early_copies.contains_key(&member.id));
        let absent = standbys.find(|member| member.id != leader && !streams(primary, member));
        return match absent {
            Some(absent) => wait_for(cluster, &absent.name, late, deadline),
            None => Plan::change(ClusterChange::RestartLeader { to: leader }),
        };
    }
    let if_commits_go_on =
        |stops: MemberId, change: ClusterChange| match planned_stop::awaited_standby(cluster, observed, primary, stops)
        {
            Some(awaited) => wait_for(cluster, &awaited.name, late, deadline),
            None => Plan::change(change),
        };
    let standby = restart.remaining.iter().find(|id| **id != leader);
    if let Some(next) = standby {
        let Some(member) = cluster.members.get(next) else { return Plan::default() };
        if streams(primary, member) {
            return if_commits_go_on(*next, ClusterChange::RestartMember { member: Some(*next) });
        }
        return wait_for(cluster, &member.name, late, deadline);
    }
    if !restart.remaining.contains(&leader) || restarted_alone(cluster) {
        return Plan::change(ClusterChange::EndRestart { failure: None });
    }
    if cluster.members.len() == 1 && cluster.sessions.is_some() {
        // A switchover from the leader to itself parks the sessions before the leader stops.
        return Plan::change(ClusterChange::RestartLeader { to: leader });
    }
    if cluster.members.len() == 1 {
        // A cluster of one has no standby to switch over to, so a new epoch restarts its leader.
        return new_epoch::begin(cluster, observed, policy, EpochReason::Restart, Some(leader));
    }
    let successors = cluster.full_members().filter(|member| member.id != leader && !cluster.never_leads(member.id));
    if !cluster.differing.members.is_empty() && successors.clone().next().is_none() {
        return Plan::change(ClusterChange::RestartLeader { to: leader });
    }
    let lag = |member: &&MemberRecord| {
        let sender = primary.senders.iter().find(|sender| sender.incarnation == Some(member.current()));
        sender.and_then(|sender| sender.flushed)
    };
    let lacking = missing_software::lacking(cluster, observed);
    // A standby in the leader's zone or region is preferred, because the applications are there.
    let neighbours = observed.neighbours(cluster, leader);
    let best = successors.filter(|member| streams(primary, member)).max_by_key(|member| {
        // A leaving member is the last choice, because it can leave only under another leader.
        (
            member.standing != Standing::Leaving,
            !lacking.contains(&member.id),
            cluster.priority_of(member.id),
            neighbours.contains(&member.id),
            // A standby that is being vacated stays the target, although the lags keep changing.
            cluster.sessions.as_ref().is_some_and(|sessions| sessions.vacating.contains(&member.id)),
            lag(member),
        )
    });
    // The switchover waits until the target counts in a settled sync set. Before that, only the stopping leader's promise could elect it.
    let counts = |target: &MemberRecord| {
        cluster.config().is_some_and(|config| {
            config.asynchronous
                || (config.target.is_none() && zone_survival::has_arrived(cluster, observed, primary, target))
        })
    };
    match best {
        Some(target) if !counts(target) && !late => wait_for(cluster, &target.name, late, deadline),
        Some(target) if !late && slots::waits_for_copies(cluster, observed, policy, leader, target.id) => {
            let text = format!("restart: waiting for {}'s copies of logical slots before it leads", target.name);
            Plan::wait(Finding::info(FindingCode::RestartWaits, text).on_cluster(cluster.id)).until(deadline)
        }
        Some(target)
            if !late
                && slots::needs_restart_to_copy(
                    cluster,
                    observed,
                    policy,
                    &mut memory.started_again,
                    leader,
                    target,
                ) =>
        {
            if_commits_go_on(target.id, ClusterChange::RestartMember { member: Some(target.id) })
        }
        Some(target) => if_commits_go_on(target.id, ClusterChange::RestartLeader { to: target.id }),
        None => wait_for(cluster, "a standby", late, deadline),
    }
}

/// Whether the spec lowers a setting that standbys must match, such as `max_connections`. `None` until the leader's node has reported.
fn lowers(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, leader: MemberId) -> Option<bool> {
    let Some(unproven) = &cluster.unproven else { return Some(false) };
    // Only the leader's report shows whether it runs with a higher `max_connections` or similar setting than the spec's. The record has
    // just the values from before all pending changes, and members may have restarted with other values since.
    let seen = settings::seen(cluster, observed, policy, unproven, cluster.members.get(&leader)?)?;
    Some(!seen.higher.is_empty())
}

/// Whether this restart opened the current epoch, so that the leader has already restarted.
fn restarted_alone(cluster: &ClusterRecord) -> bool {
    cluster.restart.as_ref().is_some_and(|restart| restart.leader_restarted_in == Some(cluster.epoch))
}

fn wait_for(cluster: &ClusterRecord, whom: &str, late: bool, deadline: pgstead_types::Tick) -> Plan {
    if late {
        return Plan::change(ClusterChange::EndRestart { failure: Some(format!("{whom} does not stream")) });
    }
    let text = format!("restart: waiting for {whom} to stream before the next member goes down");
    Plan::wait(Finding::info(FindingCode::RestartWaits, text).on_cluster(cluster.id)).until(deadline)
}
