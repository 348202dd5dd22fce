//! Control flow only. The order of a change of leader stands here, in one `match`:
//! record the epoch, fence by promises, promote, confirm, publish.

use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::situations::{deletion, election, members, overrides, promotion, record_behind, schedule, steady, trash};
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, Leadership, Lifecycle};

/// Decides once about one cluster. Deciding again on the same input gives the same plan; on a settled world the plan has
/// no change.
pub fn decide(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, memory: &mut Memory) -> Plan {
    memory.phase_began(cluster, observed.now);
    if let Lifecycle::Deleted(deleted) = &cluster.lifecycle {
        return trash::plan(cluster, deleted, observed, policy, memory);
    }
    if cluster.lifecycle != Lifecycle::Active {
        return deletion::plan(cluster, observed, policy, memory);
    }
    if let Some(plan) = record_behind::plan(cluster, observed, policy) {
        return plan;
    }
    // Before any election step: the entry changes whose promises the election needs.
    let mut plan =
        overrides::plan(cluster, observed, policy).unwrap_or_else(|| situation(cluster, observed, policy, memory));
    plan.findings.extend(overrides::findings(cluster, observed));
    if plan.settled() {
        plan.change = schedule::missed(cluster, observed, policy);
    }
    if !cluster.departed.is_empty() {
        let departed = deletion::departed(cluster, observed, policy);
        plan.findings.extend(departed.findings);
        if plan.settled() {
            plan.change = departed.change.or_else(|| members::release(cluster, observed, policy, memory));
        }
    }
    plan
}

fn situation(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, memory: &mut Memory) -> Plan {
    match &cluster.leadership {
        // The epoch is recorded. Members that see it promise; enough promises are the fence.
        Leadership::Electing { reason, preferred } => {
            election::plan(cluster, observed, policy, memory, *reason, *preferred)
        }
        // The choice is recorded. The chosen one promotes itself when it sees it.
        Leadership::Chosen { leader } => promotion::await_promotion(cluster, observed, policy, memory, *leader),
        // Promoted. Only what k of the set have flushed past its beginning makes it count.
        Leadership::Promoted { leader } => promotion::await_confirmation(cluster, observed, policy, memory, *leader),
        // Confirmed, and by that published: gateways route by the record.
        Leadership::Confirmed { leader } => steady::plan(cluster, observed, policy, memory, *leader),
    }
}

#[cfg(test)]
mod tests;
