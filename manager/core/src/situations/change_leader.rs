//! Opens the next epoch when the leader is lost or unhealthy. Repeated losses delay this.
//! With `on_leader_crash: restart`, or if no commit is possible without it, the election prefers the crashed leader.

use super::{never_leads, new_epoch};
use crate::assessments::needed_leader::{Need, need_of, was_stopped_by_lease};
use crate::assessments::pause;
use crate::assessments::{health, lease, losses, promises, zone_survival};
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::quorum::electable;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, EpochReason, LeaderLoss};
use pgstead_types::spec::OnLeaderCrash;
use pgstead_types::{Finding, FindingCode, MemberId, Tick};
use std::collections::BTreeSet;
use std::time::Duration;

/// A crashed leader is preferred at most this often within `lost_window`. After that, another member is elected.
pub(super) const RESTARTS_MAX: usize = 2;

/// The number of lost leaders that the controller remembers, far more than `lost_max` needs.
const LOST_KEPT: usize = 32;

pub(crate) fn after_loss(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    leader: MemberId,
    reason: EpochReason,
    finding: Finding,
) -> Plan {
    let now = observed.now;
    let earlier: Vec<(MemberId, Tick)> = memory
        .lost
        .iter()
        .filter(|(epoch, _, at)| *epoch < cluster.epoch && now.since(*at) < policy.lost_window)
        .map(|(_, member, at)| (*member, *at))
        .collect();
    let mut findings = vec![finding];
    let need = need_of(cluster, observed, policy, leader);
    if let Some(mut plan) = await_return(cluster, observed, policy, memory, (leader, need), reason) {
        plan.findings.append(&mut findings);
        return plan;
    }
    // The record has the losses under earlier controllers too, from the format version `SITES` on.
    let recorded = losses::recent(cluster, observed, policy);
    let lost = earlier.len().max(recorded.len());
    if lost >= policy.lost_max {
        let text = format!(
            "{} leaders were lost within {} s; look for a common cause",
            lost + 1,
            policy.lost_window.as_secs()
        );
        findings.push(Finding::error(FindingCode::LeadersLostRepeatedly, text).on_cluster(cluster.id));
        // After several lost leaders, the next failover is delayed, but only if the leader still runs. If it is down, the delay would be
        // downtime. A successor that has never admitted clients is no better, but only the first such one in a row is left at once.
        let is_first_unconfirmed = !cluster.is_confirmed() && cluster.configs.len() == 2;
        let left = |loss: &&LeaderLoss| u64::try_from(loss.at.plus(policy.brake).0 - observed.wall.0).ok();
        let by_record = recorded.last().and_then(left).map(|ms| now + Duration::from_millis(ms));
        if let Some(until) = earlier.last().map(|(_, last)| *last + policy.brake).max(by_record)
            && still_runs(reason)
            && !is_first_unconfirmed
            && now < until
        {
            return Plan { findings, ..Plan::default() }.until(until);
        }
    }
    let crashed_before = earlier.iter().filter(|(member, _)| *member == leader).count();
    // A lease that has ended during a break of the line says nothing against the leader.
    let is_blameless = need != Need::Spare && was_stopped_by_lease(cluster, observed, leader);
    let restart = (cluster.spec.on_leader_crash == OnLeaderCrash::Restart || need != Need::Spare)
        && reason == EpochReason::PostgresEnded
        && (crashed_before < RESTARTS_MAX || is_blameless);
    let preferred = restart.then_some(leader);
    let mut plan = new_epoch::begin(cluster, observed, policy, reason, preferred);
    if plan.change.is_some() && !is_blameless && memory.lost.last().is_none_or(|(epoch, ..)| *epoch != cluster.epoch) {
        memory.lost.push((cluster.epoch, leader, now));
        let surplus = memory.lost.len().saturating_sub(LOST_KEPT);
        memory.lost.drain(..surplus);
    }
    plan.findings.extend(findings);
    plan
}

/// Keeps a leader that is out of reach, if no other could admit clients before its return. That holds in every phase of an epoch: a
/// line that has broken once often breaks again while its leader restarts.
pub(super) fn await_return(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &Memory,
    (leader, need): (MemberId, Need),
    reason: EpochReason,
) -> Option<Plan> {
    let member = cluster.members.get(&leader).filter(|member| !observed.locked_out.contains(&member.node))?;
    let since = match reason {
        EpochReason::NodeLost | EpochReason::NodeSilent => {
            observed.nodes.get(&member.node).map_or(observed.elected, |seen| seen.reported_at)
        }
        EpochReason::CutFromStandbys => memory.cut?,
        _ => return None,
    };
    // If too few members could promise, the finding about their promises says more. An open election asks only when it has enough.
    if cluster.leadership.leader().is_some() {
        lease::could_elect(cluster, &promises::could_promise(cluster, observed, policy)).ok()?;
    }
    if let Some(finding) = never_leads::without_successor(cluster, leader) {
        return Some(Plan::wait(finding.on_member(leader)));
    }
    let name = &member.name;
    let wait = |why: String| {
        let text = format!(
            "{why}. Bring it back, or let a standby take over and commit alone with `pgstead cluster update {} --durability \
             available`{}",
            cluster.spec.name,
            zone_survival::survive_advice(cluster),
        );
        Plan::wait(Finding::error(FindingCode::LeaderNeeded, text).on_cluster(cluster.id).on_member(leader))
    };
    let until = since + policy.early_copy_after;
    match need {
        Need::Irreplaceable => Some(wait(format!(
            "no failover: a new leader would need {name} as its standby, so writes wait for {name} either way"
        ))),
        Need::UntilCopied if observed.now < until => {
            let why = format!(
                "no failover yet: a new leader would take no writes until another member has been rebuilt or has started. The \
                 failover begins when that member is ready, or when {name} has been out of reach for {} s",
                policy.early_copy_after.as_secs()
            );
            Some(wait(why).until(until))
        }
        Need::UntilCopied | Need::Spare => None,
    }
}

/// Whether a leader that is replaced for this reason may still serve clients in the meantime.
fn still_runs(reason: EpochReason) -> bool {
    matches!(
        reason,
        EpochReason::CutFromStandbys
            | EpochReason::PostgresHung
            | EpochReason::StorageFailed
            | EpochReason::DataCorruption
    )
}

/// Replaces a running leader that has corrupt pages or failed storage, if the healthy, reachable members can elect another.
pub(crate) fn replace_unhealthy(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    leader: MemberId,
) -> Option<Plan> {
    let trouble = health::troubles(cluster, observed, leader).find(|trouble| trouble.disqualifies_as_leader())?;
    if pause::kept_leader(cluster, observed).is_some() {
        return None;
    }
    let reason = match trouble {
        pgstead_types::Trouble::Corrupted { .. } => EpochReason::DataCorruption,
        pgstead_types::Trouble::Unwritable { .. } => EpochReason::StorageFailed,
        // A failover could lose commits of an asynchronous cluster. Its leader stays, and takes no writes until the pool has free space.
        pgstead_types::Trouble::PoolFull { .. } if lease::is_asynchronous(cluster) => return None,
        pgstead_types::Trouble::PoolFull { .. } => EpochReason::StorageFailed,
        _ => return None,
    };
    let name = cluster.members.get(&leader).map_or("?", |member| member.name.as_str());
    let unfit = health::unfit(cluster, observed);
    let healthy: BTreeSet<_> = promises::could_promise(cluster, observed, policy)
        .into_iter()
        .filter(|incarnation| !unfit.contains(&incarnation.member) && incarnation.member != leader)
        .collect();
    // If no healthy member can be elected, a new epoch would only stop a leader that still partly works.
    electable(&cluster.configs, &healthy).ok()?;
    healthy.iter().find(|incarnation| !cluster.is_barred(incarnation.member))?;
    let text = format!("leader {name} gives way to another member: {trouble}");
    let finding = Finding::error(FindingCode::LeaderUnwell, text).on_cluster(cluster.id).on_member(leader);
    Some(after_loss(cluster, observed, policy, memory, leader, reason, finding))
}
