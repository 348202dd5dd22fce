//! A leader that runs while its standbys, which are here, cannot reach it: another is elected before anything degrades,
//! where another could be and has not been tried.

use super::change_leader;
use crate::judged::reach::{another_could_lead, counted, finding, well_and_deaf};
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::MemberId;
use pgstead_types::record::{ClusterRecord, EpochReason};
use pgstead_types::report::PrimarySeen;

/// The leader of an unconfirmed epoch is cut off from so many that it cannot be confirmed: another is elected after a while.
/// Members that must be made anew, or have to follow first, say nothing of the leader.
pub(crate) fn unconfirmed(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    leader: MemberId,
    primary: &PrimarySeen,
) -> Option<Plan> {
    let set = counted(cluster, primary)?;
    let well = well_and_deaf(cluster, observed, policy, leader, set);
    if set.needed == 0 || well < set.promises_needed() || !another_could_lead(cluster, observed, policy, leader) {
        memory.cut = None;
        return None;
    }
    let since = *memory.cut.get_or_insert(observed.now);
    let until = since + policy.cut_patience;
    if observed.now < until {
        // Every standby takes a moment to connect to a new leader.
        return Some(Plan::default().until(until));
    }
    let (reason, finding) = (EpochReason::CutFromStandbys, finding(cluster, leader));
    Some(change_leader::after_loss(cluster, observed, policy, memory, leader, reason, finding))
}

/// Instead of going on with fewer: a change of leader, where a standby that counts is here and cannot reach this one, and
/// another could lead.
pub(crate) fn rather_than_degrade(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
    leader: MemberId,
    primary: &PrimarySeen,
) -> Option<Plan> {
    let set = counted(cluster, primary)?;
    if well_and_deaf(cluster, observed, policy, leader, set) == 0
        || !another_could_lead(cluster, observed, policy, leader)
    {
        return None;
    }
    let (reason, finding) = (EpochReason::CutFromStandbys, finding(cluster, leader));
    Some(change_leader::after_loss(cluster, observed, policy, memory, leader, reason, finding))
}
