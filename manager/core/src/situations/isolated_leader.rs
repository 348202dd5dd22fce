//! Replaces a running leader that its reachable standbys cannot connect to, if another member can be elected and has not been tried.
//! A failover is preferred to degraded durability.

use super::change_leader;
use crate::assessments::leader_isolation::{
    another_could_lead, finding, healthy_disconnected, loaded_sync_set, time_on_disk,
};
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::MemberId;
use pgstead_types::record::{ClusterRecord, EpochReason};
use pgstead_types::report::PrimarySeen;

/// Replaces an unconfirmed leader after `cut_patience` if too few standbys can reach it to confirm its epoch.
/// Standbys that need a rebuild, or have not been told to follow it yet, are no evidence against the leader.
pub(crate) fn unconfirmed(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    leader: MemberId,
    primary: &PrimarySeen,
) -> Option<Plan> {
    let set = loaded_sync_set(cluster, primary)?;
    let disconnected = healthy_disconnected(cluster, observed, policy, leader, set);
    if set.needed == 0
        || disconnected.len() < set.promises_needed()
        || !another_could_lead(cluster, observed, policy, leader)
    {
        memory.cut = None;
        return None;
    }
    let since = *memory.cut.get_or_insert(observed.now);
    let until = since + policy.cut_patience + time_on_disk(cluster, observed, policy, &disconnected);
    if observed.now < until {
        // A new leader is not replaced as isolated right away, because every standby needs some time to connect to it.
        return Some(Plan::default().until(until));
    }
    let (reason, finding) = (EpochReason::CutFromStandbys, finding(cluster, leader));
    Some(change_leader::after_loss(cluster, observed, policy, memory, leader, reason, finding))
}

/// Plans a failover instead of degrading, if a healthy, reachable standby of the sync set cannot connect and another member could lead.
pub(crate) fn fail_over_instead_of_degrading(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    leader: MemberId,
    primary: &PrimarySeen,
) -> Option<Plan> {
    let set = loaded_sync_set(cluster, primary)?;
    let disconnected = healthy_disconnected(cluster, observed, policy, leader, set);
    if disconnected.is_empty()
        || !time_on_disk(cluster, observed, policy, &disconnected).is_zero()
        || !another_could_lead(cluster, observed, policy, leader)
    {
        return None;
    }
    let (reason, finding) = (EpochReason::CutFromStandbys, finding(cluster, leader));
    Some(change_leader::after_loss(cluster, observed, policy, memory, leader, reason, finding))
}
