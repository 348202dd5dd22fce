//! Whether a leader is cut off from its standbys, and whether one of them could lead instead.

use super::promises::could_promise;
use super::rebuild::why_rebuild;
use super::streaming::CAUGHT_UP;
use super::{health, service};
use crate::observed::{Observed, remaining_contact};
use crate::quorum::electable;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, MemberRecord, SyncSet};
use pgstead_types::report::service::STALLED_FLUSH;
use pgstead_types::report::{PrimarySeen, StandbySeen, Upstream};
use pgstead_types::{Finding, FindingCode, Incarnation, MemberId};
use std::collections::BTreeSet;
use std::time::Duration;

/// A standby flushes about ten times when it changes to a new timeline, and starts no WAL receiver meanwhile. This allows for twice that.
const FLUSHES_TO_CONNECT: u32 = 20;

/// The reachable standbys of `set` that were told to stream from this leader and receive nothing, including those still connecting.
/// The standbys' reports decide this, because the leader's WAL senders notice a broken connection late.
pub(crate) fn disconnected_standbys<'a>(
    cluster: &'a ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
    set: &'a SyncSet,
) -> impl Iterator<Item = &'a MemberRecord> {
    let upstream = Upstream::of(leader, cluster.epoch);
    let is_disconnected = move |standby: &StandbySeen, member: MemberId| {
        let age = observed.report_age(cluster, member);
        standby.upstream == Some(upstream)
            && !is_replaying(standby)
            && remaining_contact(standby, upstream, age, policy).is_none()
    };
    let members = set.members.iter().filter_map(|incarnation| cluster.members.get(&incarnation.member));
    members.filter(move |member| {
        let standby = observed.fresh(cluster, member.id, policy).and_then(|report| report.as_standby());
        standby.is_some_and(|standby| is_disconnected(standby, member.id))
    })
}

/// Whether the standby is still replaying its local WAL. Postgres connects to its upstream only after that.
pub(crate) fn is_replaying(standby: &StandbySeen) -> bool {
    standby.position.is_some_and(|position| position.lsn.bytes_since(standby.replayed) > CAUGHT_UP)
}

/// The sync set that Postgres has loaded. It can lag behind the record, and only the loaded set acknowledges commits.
pub(crate) fn loaded_sync_set<'a>(cluster: &'a ClusterRecord, primary: &'a PrimarySeen) -> Option<&'a SyncSet> {
    Some(primary.sync_set.as_ref().unwrap_or(cluster.config()?.loaded()))
}

pub(crate) fn finding(cluster: &ClusterRecord, leader: MemberId) -> Finding {
    let text = "the leader runs and its standbys, which are well, cannot reach it".to_string();
    Finding::error(FindingCode::CutFromStandbys, text).on_cluster(cluster.id).on_member(leader)
}

/// Whether a failover could help: the other healthy members are enough to elect, and one of them has not led since the last confirmed
/// epoch. If replication is cut in both directions, no leader does better, so each member is tried only once.
pub(crate) fn another_could_lead(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
) -> bool {
    let unfit = health::unfit(cluster, observed);
    let is_other = |incarnation: &Incarnation| incarnation.member != leader && !unfit.contains(&incarnation.member);
    let others: BTreeSet<Incarnation> = could_promise(cluster, observed, policy).into_iter().filter(is_other).collect();
    let tried =
        |incarnation: &Incarnation| cluster.configs.iter().any(|config| config.leader.member == incarnation.member);
    super::pause::kept_leader(cluster, observed).is_none()
        && cluster.configs.len() <= cluster.members.len()
        && others.iter().any(|incarnation| !tried(incarnation) && !cluster.is_barred(incarnation.member))
        && electable(&cluster.configs, &others).is_ok()
}

pub(crate) fn healthy_disconnected<'a>(
    cluster: &'a ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    leader: MemberId,
    set: &'a SyncSet,
) -> Vec<&'a MemberRecord> {
    disconnected_standbys(cluster, observed, policy, leader, set)
        .filter(|member| why_rebuild(cluster, observed, policy, member).is_none())
        .collect()
}

/// The time that the quickest of these standbys may spend on its disk before it connects. It is zero unless all their disks are stalled.
pub(crate) fn time_on_disk(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    standbys: &[&MemberRecord],
) -> Duration {
    let stalled_flush = |member: &&MemberRecord| {
        let flush = service::of(cluster, observed, policy, member.id).and_then(|service| service.flush());
        flush.filter(|flush| *flush >= STALLED_FLUSH).unwrap_or_default()
    };
    standbys.iter().map(stalled_flush).min().unwrap_or_default().saturating_mul(FLUSHES_TO_CONNECT)
}
