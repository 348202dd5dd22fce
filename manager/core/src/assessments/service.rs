//! Judges the members' test logins and flush times. A symptom that the standbys share is no reason to change the leader.

use super::promises::could_promise;
use super::{lease, pause};
use crate::observed::{Observed, Presence, witnesses};
use crate::quorum::electable;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, EpochReason, Leadership, MemberRecord};
use pgstead_types::report::PostgresSeen;
use pgstead_types::report::service::{Logins, SLOW_FLUSH, STALLED_FLUSH, ServiceSeen};
use pgstead_types::{Bytes, Finding, FindingCode, MemberId, Trouble};
use std::collections::BTreeSet;
use std::time::Duration;

/// A disk must be this many times faster than a slow one to be worth a change of leader.
const FASTER_MIN: u32 = 10;
/// A standby with this much more WAL to replay than another one is far behind.
const BACKLOG_MIN: Bytes = Bytes(32 << 20);

pub(crate) fn of<'a>(
    cluster: &ClusterRecord,
    observed: &'a Observed,
    policy: &Policy,
    member: MemberId,
) -> Option<&'a ServiceSeen> {
    observed.fresh(cluster, member, policy).map(|report| &report.service)
}

/// Whether the member would make a worse leader than another one. A symptom that all members share speaks against none of them.
pub(crate) fn does_worse(cluster: &ClusterRecord, observed: &Observed, member: MemberId) -> bool {
    let Some(own) = observed.last(cluster, member).map(|report| &report.service) else { return false };
    let does_better = |other: &ServiceSeen| {
        (own.logins_fail() && other.logins_work())
            || (own.flushes_slower_than(STALLED_FLUSH) && other.flush().is_some_and(|flush| flush < STALLED_FLUSH))
    };
    (own.logins_fail() || own.flushes_slower_than(STALLED_FLUSH))
        && cluster.members.keys().filter_map(|id| observed.last(cluster, *id)).any(|it| does_better(&it.service))
}

pub(crate) fn is_far_slower(own: Duration, other: Duration) -> bool {
    own >= SLOW_FLUSH && other < SLOW_FLUSH && other * FASTER_MIN <= own
}

/// The members that an election avoids because another one would be promoted far sooner. A promotion replays all WAL, and flushes dozens of times.
/// Speed never outweighs the member that was asked for, a pause, or commits that an asynchronous cluster could lose.
pub(crate) fn slow_candidates(cluster: &ClusterRecord, observed: &Observed) -> BTreeSet<MemberId> {
    let Leadership::Electing { reason, preferred } = cluster.leadership else { return BTreeSet::new() };
    if lease::asynchronous_config(cluster).is_some() || pause::kept_leader(cluster, observed).is_some() {
        return BTreeSet::new();
    }
    let flush_of = |member: &MemberId| observed.last(cluster, *member)?.service.flush();
    let fastest = cluster.members.keys().filter_map(flush_of).min();
    // The member that fetches has stopped its Postgres and reports no figures, but the reason for its fetch stands.
    let fastest_beside = |member: &MemberId| match cluster.fetch() {
        Some(fetch) if fetch.from.member == *member => Some(Duration::ZERO),
        _ => fastest,
    };
    let is_slow = |member: &MemberId| {
        flush_of(member).zip(fastest_beside(member)).is_some_and(|(own, other)| is_far_slower(own, other))
    };
    // A fetch restarts Postgres, which then replays from its last checkpoint. So a backlog counts only after a promotion has waited for one.
    let has_waited = reason == EpochReason::PromotionFailed;
    let is_avoided = |member: &MemberId| is_slow(member) || (has_waited && is_far_behind(cluster, observed, *member));
    cluster.members.keys().copied().filter(|member| Some(*member) != preferred && is_avoided(member)).collect()
}

pub(crate) fn is_far_behind(cluster: &ClusterRecord, observed: &Observed, member: MemberId) -> bool {
    let standby = |member: &MemberId| observed.last(cluster, *member)?.as_standby();
    let backlog_of = |member: &MemberId| standby(member).and_then(|it| Some(it.position?.lsn.bytes_since(it.replayed)));
    let is_fetched_from = cluster.fetch().is_some_and(|fetch| fetch.from.member == member);
    let least = if is_fetched_from { Some(Bytes(0)) } else { cluster.members.keys().filter_map(backlog_of).min() };
    backlog_of(&member).zip(least).is_some_and(|(own, least)| own.0 - least.0 >= BACKLOG_MIN.0)
}

/// Whether the leader and at least one standby refuse even pgstead's own logins, and no standby accepts any. A database that was renamed
/// does not count: pgstead can still observe and promote such members.
pub(crate) fn all_refuse_logins(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
) -> bool {
    let logins = |member: MemberId| of(cluster, observed, policy, member);
    let refuses =
        |member| logins(member).is_some_and(|it| matches!(it.logins, Some(Logins::Refused { is_general: true, .. })));
    let mut standbys = cluster.members.keys().copied().filter(|member| *member != leader);
    refuses(leader)
        && standbys.clone().any(refuses)
        && !standbys.any(|it| logins(it).is_some_and(ServiceSeen::logins_work))
}

/// A WAL receiver reads no message while it flushes, so its silence then says nothing about the leader.
pub(crate) fn receiver_awaits_disk(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: MemberId,
) -> bool {
    observed.fresh(cluster, member, policy).is_some_and(|report| {
        report.service.flushes_slower_than(STALLED_FLUSH)
            && report.as_standby().and_then(|standby| standby.receiver).is_some_and(|receiver| receiver.streaming)
    })
}

/// Why a leader that may still run cannot be expected to write a checkpoint and stop cleanly.
pub(crate) fn why_sick(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
) -> Option<&'static str> {
    let Some(report) = observed.fresh(cluster, leader, policy) else {
        // Without a standby that hears its Postgres, the leader is lost, and a failover follows.
        let node = cluster.members.get(&leader)?.node;
        let heard = observed.nodes.get(&node).map_or(observed.elected, |seen| seen.reported_at);
        let is_away = matches!(observed.presence(node, policy), Presence::Gone | Presence::Silent { .. })
            && observed.now.since(heard) >= policy.report_patience;
        return (is_away && witnesses(cluster, observed, policy, leader).connected > 0)
            .then_some("its daemon does not report");
    };
    // A database that was renamed or dropped refuses logins on every member, and its leader can still stop cleanly.
    let is_shared = matches!(report.service.logins, Some(Logins::Refused { is_general: false, .. }))
        && !does_worse(cluster, observed, leader);
    let logins_fail = report.service.logins_fail() && !is_shared;
    match &report.postgres {
        PostgresSeen::Unresponsive { .. } => Some("its Postgres does not answer"),
        PostgresSeen::Down { .. } | PostgresSeen::Starting | PostgresSeen::Standby(_) => None,
        PostgresSeen::Primary(_) if logins_fail || report.service.logins_wait_for_lock() => Some("its logins fail"),
        PostgresSeen::Primary(_) => (report.service.flushes_slower_than(STALLED_FLUSH)
            || report.troubles.iter().any(|trouble| matches!(trouble, Trouble::Unwritable { .. })))
        .then_some("its disk is slow or takes no writes"),
    }
}

/// Whether the standbys can fence the leader and elect a successor with all its commits.
pub(crate) fn can_do_without(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, leader: MemberId) -> bool {
    let mut others = could_promise(cluster, observed, policy);
    others.retain(|one| one.member != leader);
    electable(&cluster.configs, &others).is_ok()
}

fn about(cluster: &ClusterRecord, member: &MemberRecord, finding: Finding) -> Finding {
    finding.on_cluster(cluster.id).on_member(member.id).on_node(member.node)
}

/// The finding for a leader whose logins wait for a lock.
pub(crate) fn lock_finding(cluster: &ClusterRecord, leader: &MemberRecord, service: &ServiceSeen) -> Option<Finding> {
    let Some(Logins::WaitForLock { holder }) = &service.logins else { return None };
    let text = format!(
        "new clients of {} wait for a lock on a catalog{}. Open sessions go on, and no failover follows. Let that transaction end, or \
         terminate its backend with `kill PID` on the host",
        leader.name,
        holder.as_ref().map_or_else(String::new, |holder| format!(": {holder}")),
    );
    Some(about(cluster, leader, Finding::error(FindingCode::LoginsWait, text)))
}

pub(crate) fn slow_finding(cluster: &ClusterRecord, member: &MemberRecord, service: &ServiceSeen) -> Option<Finding> {
    let flush = service.flush().filter(|flush| *flush >= SLOW_FLUSH)?;
    let text = format!(
        "the disk of {} takes about {} ms to flush; expected less than {} ms. Commits that need this member take at least that long",
        member.name,
        flush.as_millis(),
        SLOW_FLUSH.as_millis()
    );
    Some(about(cluster, member, Finding::warning(FindingCode::SlowDisk, text)))
}

pub(crate) fn standby_finding(
    cluster: &ClusterRecord,
    standby: &MemberRecord,
    service: &ServiceSeen,
) -> Option<Finding> {
    let why = match service.logins.as_ref()? {
        Logins::Refused { why, .. } => why,
        Logins::Hang => "they get no answer",
        Logins::Work | Logins::ReadOnly | Logins::WaitForLock { .. } => return None,
    };
    let text = format!(
        "logins to {0} fail: {why}. Try `pgstead member restart {0}`, and then `pgstead member rebuild {0}`",
        standby.name
    );
    Some(about(cluster, standby, Finding::warning(FindingCode::StandbyLoginFails, text)))
}

/// The findings of a cluster whose leader runs. The leader's own node reports its failing logins.
pub(crate) fn findings(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
) -> Vec<Finding> {
    let leader_works = of(cluster, observed, policy, leader).is_some_and(ServiceSeen::logins_work);
    let mut findings = Vec::new();
    for member in cluster.members.values() {
        let Some(service) = of(cluster, observed, policy, member.id) else { continue };
        findings.extend(slow_finding(cluster, member, service));
        findings.extend(match member.id == leader {
            true => lock_finding(cluster, member, service),
            false => standby_finding(cluster, member, service).filter(|_| leader_works),
        });
    }
    findings
}

#[cfg(test)]
mod tests;
