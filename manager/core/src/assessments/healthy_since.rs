//! Tracks how long each member has been healthy. A member may leave only after the remaining ones have been healthy for some time.

use super::health;
use crate::memory::{HealthySince, Memory};
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::ClusterRecord;
use pgstead_types::{MemberId, Tick};

/// Updates since when each member has been healthy. This runs even if no member is leaving, because the spec can shrink at any time.
pub(crate) fn note_healthy(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, memory: &mut Memory) {
    let (epoch, mut before) = (cluster.epoch, std::mem::take(&mut memory.healthy));
    for member in cluster.members.keys().filter(|member| health::is_healthy(cluster, observed, policy, **member)) {
        let Some(session) = observed.last(cluster, *member).map(|report| report.session) else { continue };
        let healthy = match before.remove(member) {
            Some(held) if (held.epoch, held.session) == (epoch, session) => held,
            _ => HealthySince { epoch, session, since: observed.now },
        };
        memory.healthy.insert(*member, healthy);
    }
}

/// The time at which a member will have been healthy for `shrink_after` in this epoch. `None` if it is unhealthy.
pub(crate) fn trusted_from(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &Memory,
    member: MemberId,
) -> Option<Tick> {
    let healthy = memory.healthy.get(&member).filter(|healthy| healthy.epoch == cluster.epoch)?;
    // The remembered start of the member's healthy period counts only if the member's latest report still shows it healthy.
    health::is_healthy(cluster, observed, policy, member)
        .then_some(healthy.since.max(observed.since) + policy.shrink_after)
}

/// The time from which surplus members may leave the sync set and the cluster: when the leader has been healthy for `shrink_after`.
/// `None` if the leader is unhealthy.
pub(crate) fn may_leave_from(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &Memory,
) -> Option<Tick> {
    trusted_from(cluster, observed, policy, memory, cluster.leadership.leader()?)
}
