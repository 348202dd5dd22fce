//! Assesses unhealthy members: which must not lead, which need a rebuild, and how long a repeated rebuild is delayed.

use super::{lease, service};
use crate::memory::{Memory, Rebuilds};
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, MemberRecord};
use pgstead_types::report::DataSeen;
use pgstead_types::{Finding, FindingCode, MemberId, Tick, Trouble};
use std::collections::BTreeSet;

/// The faults that a member's node last reported for its current incarnation. The report's age is ignored, because they persist.
pub(crate) fn troubles<'a>(
    cluster: &ClusterRecord,
    observed: &'a Observed,
    member: MemberId,
) -> impl Iterator<Item = &'a Trouble> {
    let current = cluster.members.get(&member).map(MemberRecord::current);
    let report = observed.last(cluster, member).filter(|report| report.incarnation() == current);
    report.into_iter().flat_map(|report| &report.troubles)
}

/// Whether the member's data or storage has a fault that speaks against leading.
pub(crate) fn has_bad_storage(cluster: &ClusterRecord, observed: &Observed, member: MemberId) -> bool {
    troubles(cluster, observed, member).any(Trouble::disqualifies_as_leader)
        || observed.last(cluster, member).is_some_and(|report| report.damaged_wal().is_some())
}

pub(crate) fn unfit(cluster: &ClusterRecord, observed: &Observed) -> BTreeSet<MemberId> {
    let speaks_against =
        |id: &MemberId| has_bad_storage(cluster, observed, *id) || service::does_worse(cluster, observed, *id);
    cluster.members.keys().copied().filter(speaks_against).collect()
}

/// Whether the member is reachable, has the data of its current incarnation, and has no fault that speaks against leading.
/// Unreadable or missing data is not healthy, although no fault is reported for it.
pub(crate) fn is_healthy(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, member: MemberId) -> bool {
    let current = cluster.members.get(&member).map(MemberRecord::current);
    observed.fresh(cluster, member, policy).is_some_and(|report| report.incarnation() == current)
        && !cluster.is_stopped(member)
        && !troubles(cluster, observed, member).any(Trouble::disqualifies_as_leader)
}

pub(crate) fn is_corrupted(cluster: &ClusterRecord, observed: &Observed, member: MemberId) -> bool {
    troubles(cluster, observed, member).any(|trouble| matches!(trouble, Trouble::Corrupted { .. }))
}

/// The reported fault that only a rebuild of the member can repair, if there is one.
pub(crate) fn wants_other_data(cluster: &ClusterRecord, observed: &Observed, member: MemberId) -> Option<String> {
    // A standby is not rebuilt because its relay refuses to send the WAL that it needs: the leader may still have that WAL.
    let report = observed.last(cluster, member).and_then(|report| report.as_standby());
    let by_relay = cluster.relay_of(member).is_some()
        || report.and_then(|standby| standby.upstream).is_some_and(|upstream| upstream.relay.is_some());
    let is_answered = |trouble: &&Trouble| by_relay && matches!(trouble, Trouble::StreamRefused { .. });
    let mut troubles = troubles(cluster, observed, member).filter(|trouble| !is_answered(trouble));
    troubles.find(|trouble| trouble.needs_rebuild()).map(ToString::to_string)
}

/// Returns a reason for a rebuild if the leader has removed the WAL that a reachable standby must stream next.
pub(crate) fn lacks_wal(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: MemberId,
) -> Option<String> {
    let leader =
        cluster.leadership.leader().filter(|leader| *leader != member && cluster.relay_of(member).is_none())?;
    let oldest = observed.fresh(cluster, leader, policy)?.oldest_log?;
    let report = observed.fresh(cluster, member, policy)?;
    let standby = report.as_standby().filter(|standby| standby.receiver.is_none_or(|receiver| !receiver.streaming))?;
    let position = standby.position.filter(|position| position.lsn < oldest)?;
    Some(format!("its log ends at {position}, and the leader has removed everything before {oldest}"))
}

pub(crate) fn only_corrupted(cluster: &ClusterRecord, member: MemberId) -> Finding {
    let name = cluster.members.get(&member).map_or("?", |member| member.name.as_str());
    let text = format!(
        "no leader is elected: the only candidate, {name}, has pages with wrong checksums. Bring another member \
         back or, if none will return, force a failover to a healthy member"
    );
    Finding::error(FindingCode::DataCorruption, text).on_cluster(cluster.id).on_member(member)
}

/// The finding that blocks a rebuild while the leader has corrupt pages. The rebuild would copy them, and could replace the last good data.
pub(crate) fn no_good_source(
    cluster: &ClusterRecord,
    observed: &Observed,
    leader: MemberId,
    member: &MemberRecord,
) -> Option<Finding> {
    is_corrupted(cluster, observed, leader).then(|| {
        let text = format!(
            "{} needs a rebuild but is left untouched: the leader has pages with wrong checksums{}",
            member.name,
            switchover_advice(cluster)
        );
        Finding::error(FindingCode::NoGoodSource, text).on_cluster(cluster.id).on_member(member.id)
    })
}

/// The finding for a member that has no data and cannot be copied from a corrupt leader, because the copy verifies page checksums.
pub(crate) fn cannot_be_copied(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
    member: &MemberRecord,
) -> Option<Finding> {
    let has_none = match &observed.fresh(cluster, member.id, policy)?.data {
        DataSeen::Absent | DataSeen::Partial | DataSeen::Lost { .. } => true,
        DataSeen::Present(_) | DataSeen::Foreign { .. } => false,
    };
    (has_none && is_corrupted(cluster, observed, leader)).then(|| {
        let text = format!(
            "{} cannot be built: the leader has pages with wrong checksums{}",
            member.name,
            switchover_advice(cluster)
        );
        Finding::error(FindingCode::NoGoodSource, text).on_cluster(cluster.id).on_member(member.id)
    })
}

/// Advice for the findings of an asynchronous cluster, whose corrupt leader stays until the operator requests a switchover.
fn switchover_advice(cluster: &ClusterRecord) -> String {
    match lease::is_asynchronous(cluster) {
        true => format!(
            "; in an asynchronous cluster nobody takes over by itself: have another member lead with `pgstead cluster switchover {}`",
            cluster.spec.name
        ),
        false => String::new(),
    }
}

/// One finding for each fault that a node reports for a member.
pub(crate) fn findings(cluster: &ClusterRecord, observed: &Observed) -> Vec<Finding> {
    let about = |member: &MemberRecord, trouble: &Trouble| {
        let leads = cluster.leadership.leader() == Some(member.id) && matches!(trouble, Trouble::Corrupted { .. });
        let next = if leads { switchover_advice(cluster) } else { String::new() };
        let text = format!("{}: {trouble}{next}", member.name);
        Finding::error(trouble.code(), text).on_cluster(cluster.id).on_member(member.id).on_node(member.node)
    };
    // Damaged WAL has a finding of its own.
    let of = |member| {
        let is_damaged = observed.last(cluster, member).is_some_and(|report| report.damaged_wal().is_some());
        let is_told = move |trouble: &&Trouble| is_damaged && matches!(trouble, Trouble::RecoveryStuck { .. });
        troubles(cluster, observed, member).filter(move |trouble| !is_told(trouble))
    };
    cluster.members.values().flat_map(|member| of(member.id).map(move |trouble| about(member, trouble))).collect()
}

/// The earliest time at which the member may be rebuilt again. The delay doubles with each rebuild that did not help, because the data
/// may not be the cause. There is no delay after a change of leader, which can make even a good copy unusable.
pub(crate) fn may_rebuild_from(
    cluster: &ClusterRecord,
    policy: &Policy,
    memory: &Memory,
    member: &MemberRecord,
) -> Option<Tick> {
    let next = cluster.next_incarnation(member);
    let last = memory.rebuilds.get(&member.id).filter(|last| last.incarnation != next)?;
    // An operator's rebuild has deleted the volume, so waiting would gain nothing.
    let is_asked = cluster
        .member_operation(member.id)
        .is_some_and(|task| task.action == pgstead_types::record::MemberAction::Rebuild);
    if last.under != cluster.leads_since() || is_asked {
        return None;
    }
    let factor = 1u32 << (last.times - 1).min(6);
    Some(last.at + policy.rebuild_pause * factor)
}

pub(crate) fn note_rebuild(
    cluster: &ClusterRecord,
    policy: &Policy,
    memory: &mut Memory,
    member: &MemberRecord,
    now: Tick,
) {
    let incarnation = cluster.next_incarnation(member);
    let last = memory.rebuilds.get(&member.id).copied();
    if last.is_some_and(|last| last.incarnation == incarnation) {
        return;
    }
    let under = cluster.leads_since();
    // The count of rebuilds starts again after a long pause, or under another leader.
    let again = last.filter(|last| now.since(last.at) < policy.rebuild_pause * 128 && last.under == under);
    let times = again.map_or(1, |last| last.times.saturating_add(1));
    memory.rebuilds.insert(member.id, Rebuilds { incarnation, times, at: now, under });
}

#[cfg(test)]
mod tests;
