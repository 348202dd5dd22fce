//! Whether a cluster can take writes without its leader, and whether a member that starts is worth waiting for.
//!
//! If the standbys are too few to confirm a new leader among themselves, its clients wait for the old one anyway. The old leader has then
//! usually diverged, and they wait for its rebuild too (docs/decisions/0126).

use super::health;
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::PostgresSeen;
use pgstead_types::spec::Durability;
use pgstead_types::{Lsn, MemberId, Position};

/// How much the commits after a failover would depend on the old leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Need {
    /// The other members can confirm a new leader at once.
    Spare,
    /// They could, once a reachable member has been copied, repaired or started.
    UntilCopied,
    /// Only the old leader can complete a new sync set.
    Irreplaceable,
}

pub(crate) fn need_of(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, leader: MemberId) -> Need {
    let Some(config) = cluster.configs.last() else { return Need::Spare };
    let needed = usize::from(cluster.spec.needed().min(config.sync_set.needed));
    if needed == 0 || cluster.spec.durability != Durability::Strict {
        return Need::Spare;
    }
    let others: Vec<MemberId> =
        cluster.members.keys().copied().filter(|id| *id != leader && !cluster.is_stopped(*id)).collect();
    let are_enough = |can_follow: &dyn Fn(MemberId, MemberId) -> bool| {
        others.iter().filter(|id| !cluster.is_barred(**id)).any(|successor| {
            let neighbours = observed.neighbours(cluster, *successor);
            let counts = |id: &&MemberId| *id != successor && !neighbours.contains(id) && can_follow(**id, *successor);
            others.iter().filter(counts).count() >= needed
        })
    };
    let end = |member| end_of_usable_wal(cluster, observed, policy, member);
    let share_history = |one, other| {
        end(one)
            .zip(end(other))
            .is_some_and(|(one, other)| cluster.is_prefix(one, other) || cluster.is_prefix(other, one))
    };
    let is_reachable = |member| observed.fresh(cluster, member, policy).is_some();
    if are_enough(&share_history) {
        Need::Spare
    } else if are_enough(&|one, other| is_reachable(one) && is_reachable(other)) {
        Need::UntilCopied
    } else {
        Need::Irreplaceable
    }
}

/// Where the WAL of a reachable member ends, if it can keep its data. `None` too while a member that may have diverged does not report a
/// position, as an earlier leader before its restart.
fn end_of_usable_wal(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    member: MemberId,
) -> Option<Position> {
    let current = cluster.members.get(&member)?.current();
    let report = observed.fresh(cluster, member, policy)?;
    if report.incarnation() != Some(current) || health::wants_other_data(cluster, observed, member).is_some() {
        return None;
    }
    report.as_standby().and_then(|standby| standby.position).or_else(|| match cluster.configs.as_slice() {
        // A standby of the confirmed sync set is somewhere on the leader's timeline.
        [config] if config.sync_set.members.contains(&current) => {
            Some(Position { timeline: config.timeline, lsn: Lsn(u64::MAX) })
        }
        _ => None,
    })
}

/// Whether the guard has stopped the member's Postgres because its lease ended. A break of the line does that to a healthy leader.
pub(crate) fn was_stopped_by_lease(cluster: &ClusterRecord, observed: &Observed, member: MemberId) -> bool {
    observed.last(cluster, member).and_then(|report| report.stopped).is_some_and(|stop| stop.by_lease)
}

/// Whether the member's Postgres is on its way up: it is being started, or replays its WAL. Its node reports a recovery that makes no
/// progress, and starts that keep failing.
pub(crate) fn is_starting(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, member: MemberId) -> bool {
    health::is_healthy(cluster, observed, policy, member)
        && observed.fresh(cluster, member, policy).is_some_and(|report| match &report.postgres {
            PostgresSeen::Starting => true,
            PostgresSeen::Standby(standby) => standby.position.is_none(),
            // The node does not observe the member while a step runs.
            PostgresSeen::Down { .. } => report.working.as_ref().is_some_and(|working| {
                working.step == pgstead_types::Step::StartStandby && working.attempt == 1 && working.error.is_none()
            }),
            PostgresSeen::Primary(_) | PostgresSeen::Unresponsive { .. } => false,
        })
}
