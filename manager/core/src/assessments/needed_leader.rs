//! Whether a cluster can take writes without its leader, and whether a member that starts is worth waiting for.
//!
//! If the standbys are too few to confirm a new leader among themselves, its clients wait for the old one anyway. The old leader has then
//! usually diverged, and they wait for its rebuild too (docs/decisions/0126).

use super::health;
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::MemberId;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::PostgresSeen;
use pgstead_types::spec::Durability;

/// How much the commits after a failover would depend on the old leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Need {
    /// The other members can confirm a new leader at once.
    Spare,
    /// They could, once a reachable member has been copied or repaired.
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
    let are_enough = |counts: &dyn Fn(MemberId) -> bool| {
        let others: Vec<MemberId> = cluster.members.keys().copied().filter(|id| *id != leader && counts(*id)).collect();
        others.iter().any(|successor| {
            let neighbours = observed.neighbours(cluster, *successor);
            others.iter().filter(|id| *id != successor && !neighbours.contains(id)).count() >= needed
        })
    };
    if are_enough(&|member| {
        observed.fresh(cluster, member, policy).is_some_and(|report| report.incarnation().is_some())
    }) {
        Need::Spare
    } else if are_enough(&|member| observed.fresh(cluster, member, policy).is_some()) {
        Need::UntilCopied
    } else {
        Need::Irreplaceable
    }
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
