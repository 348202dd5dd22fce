//! Shortens a change of leader whose members are in several regions: late standbys join the first sync set, and a far standby's own
//! report confirms the epoch. Within one region neither saves any time.

use super::health;
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, HistoryEntry, MemberRecord};
use pgstead_types::report::{PostgresSeen, PromiseAnswer, Upstream};
use pgstead_types::{Incarnation, MemberId, Position};
use std::collections::BTreeSet;

fn region<'a>(cluster: &ClusterRecord, observed: &'a Observed, member: MemberId) -> Option<&'a str> {
    Some(observed.places.get(&cluster.members.get(&member)?.node)?.region.as_str())
}

/// The reachable members that have not promised yet, but can follow `chosen`: running standbys, and a cleanly stopped leader. One of them
/// may be the new leader's nearest standby. Any incarnation may be in a new set, because it acknowledges only after its promise.
pub(crate) fn late_followers(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    chosen: PromiseAnswer,
) -> BTreeSet<Incarnation> {
    let leader = chosen.incarnation.member;
    let home = region(cluster, observed, leader);
    if cluster.members.keys().all(|member| region(cluster, observed, *member) == home) {
        return BTreeSet::new();
    }
    let oldest = observed.fresh(cluster, leader, policy).and_then(|report| report.oldest_log);
    let end_of_wal = |member: &MemberRecord| {
        let report = observed.fresh(cluster, member.id, policy)?;
        let has_promised = report.answer.is_some_and(|answer| answer.epoch == cluster.epoch);
        match &report.postgres {
            _ if has_promised || report.incarnation() != Some(member.current()) => None,
            PostgresSeen::Standby(standby) => standby.position,
            // The new leader has the whole shutdown checkpoint if it has any byte beyond that record's start.
            PostgresSeen::Down { clean: Some(clean) } => {
                Some(Position { timeline: clean.timeline, lsn: pgstead_types::Lsn(clean.checkpoint.0 + 1) })
            }
            _ => None,
        }
    };
    let (neighbours, unfit) = (observed.neighbours(cluster, leader), health::unfit(cluster, observed));
    let follows = |member: &&MemberRecord| {
        member.id != leader
            && !neighbours.contains(&member.id)
            && !unfit.contains(&member.id)
            && !cluster.is_leaving(member.id)
            && health::wants_other_data(cluster, observed, member.id).is_none()
            && end_of_wal(member).is_some_and(|end| {
                cluster.is_prefix(end, chosen.position) && oldest.is_none_or(|oldest| oldest <= end.lsn)
            })
    };
    cluster.members.values().filter(follows).map(MemberRecord::current).collect()
}

/// Whether a standby in another region than the leader reports that it has the end of recovery on disk, and follows the leader.
/// It has fetched the start of the timeline, so it knows this seven round trips before the leader gets its first acknowledgement. The
/// position is the one with which it would answer the next election. Its node uses the fetch only if it reaches the leader's Postgres.
pub(crate) fn reports_promotion(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    standby: Incarnation,
    promotion: &HistoryEntry,
) -> bool {
    let report = observed.fresh(cluster, standby.member, policy);
    let seen = report.filter(|report| report.incarnation() == Some(standby)).and_then(|report| report.as_standby());
    region(cluster, observed, standby.member) != region(cluster, observed, promotion.leader)
        && seen.is_some_and(|seen| {
            seen.upstream == Some(Upstream::of(promotion.leader, cluster.epoch))
                && seen
                    .position
                    .is_some_and(|at| at.timeline == promotion.timeline && at.lsn >= promotion.end_of_recovery)
        })
}
