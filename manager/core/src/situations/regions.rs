//! Brings a cluster to the regions of its spec: moves members for `members_in`, and returns the leader to `leader_regions`.
//! A leader that never leads by a rule of `[hosts]` hands over in the same way.
//!
//! Each step is an ordinary move or switchover. The daemon starts it, because it must first place the new member or check the leader's
//! sessions. No timer here depends on the cluster's revision, which changes with every step of a flapping region.

mod hand_over;
mod memory;
mod moves;
mod return_home;

pub use memory::{RegionMemory, RegionPlan, RegionStep};

use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, Lifecycle, Record};

/// Decides the next step for one cluster. The caller reports the outcome of the step to `memory`.
pub fn decide_regions(
    record: &Record,
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &mut RegionMemory,
) -> RegionPlan {
    let serves = cluster.lifecycle == Lifecycle::Active && cluster.creating.is_none() && cluster.aside.is_none();
    let leader = cluster.leader().filter(|_| serves && cluster.is_confirmed() && cluster.has_placement_work());
    memory.observe(cluster, observed, policy);
    let Some(leader) = leader else { return RegionPlan::default() };
    let mut plan = moves::plan(record, cluster, observed, policy, memory, leader);
    let home = match cluster.never_leads(leader.id) {
        true => hand_over::plan(record, cluster, observed, policy, memory, leader),
        false => return_home::plan(record, cluster, observed, policy, memory, leader),
    };
    // An operator waits for the moves of an update, so they go on during a pause.
    plan.step = plan.step.filter(|_| cluster.updating.is_some() || cluster.may_act_unasked()).or(home.step);
    plan.findings =
        plan.findings.into_iter().chain(home.findings).map(|finding| finding.on_cluster(cluster.id)).collect();
    plan
}

#[cfg(test)]
mod tests;
