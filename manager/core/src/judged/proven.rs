//! How long members have been healthy, and so when another member may leave.

use super::health;
use crate::memory::{Memory, SeenWell};
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::ClusterRecord;
use pgstead_types::{MemberId, Tick};

/// Takes note of who is well. Whoever asks nothing of its members now may do so in a moment.
pub(crate) fn note_well(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, memory: &mut Memory) {
    let (epoch, mut before) = (cluster.epoch, std::mem::take(&mut memory.well));
    for member in cluster.members.keys().filter(|member| health::is_well(cluster, observed, policy, **member)) {
        let Some(session) = observed.last(cluster, *member).map(|report| report.session) else { continue };
        let well = match before.remove(member) {
            Some(held) if (held.epoch, held.session) == (epoch, session) => held,
            _ => SeenWell { epoch, session, since: observed.now },
        };
        memory.well.insert(*member, well);
    }
}

/// From when on a member has been seen well for a while, in this epoch. `None` where it is not well.
pub(crate) fn proven_from(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &Memory,
    member: MemberId,
) -> Option<Tick> {
    let well = memory.well.get(&member).filter(|well| well.epoch == cluster.epoch)?;
    // Maybe not any more, where nobody took note meanwhile.
    health::is_well(cluster, observed, policy, member).then_some(well.since.max(observed.since) + policy.shrink_after)
}

/// From when on members may leave under the present leader, and others count for less: once it has been seen well for a while.
/// `None` where it is not well.
pub(crate) fn may_leave_from(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &Memory,
) -> Option<Tick> {
    proven_from(cluster, observed, policy, memory, cluster.leadership.leader()?)
}
