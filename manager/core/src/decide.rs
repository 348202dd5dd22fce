//! The controller's entry point, which calls the module for the cluster's situation. One `match` holds the order of a change of
//! leader: record the epoch, fence by promises, promote, confirm, publish.

use crate::assessments::{losses, patience};
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::situations::{
    deletion, election, following, overridden_settings, promotion, record_behind, remove_members, scheduled_switchover,
    sleep, soft_delete, steady_state,
};
use crate::timeouts::Policy;
use pgstead_types::FindingCode;
use pgstead_types::record::{ClusterRecord, Leadership, Lifecycle};

/// Makes one decision about a cluster. The same input gives the same plan. If the cluster matches its spec, the plan has no change.
pub fn decide(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, memory: &mut Memory) -> Plan {
    let policy = &patience::policy_for(cluster, observed, policy);
    memory.phase_began(cluster, observed.now);
    memory.sessions.note_step(cluster, observed.now);
    if let Lifecycle::Deleted(deleted) = &cluster.lifecycle {
        return soft_delete::plan(cluster, deleted, observed, policy, memory);
    }
    if cluster.lifecycle != Lifecycle::Active {
        return deletion::plan(cluster, observed, policy, memory);
    }
    if cluster.is_held_by_upgrade() {
        return Plan::default();
    }
    if let Some(plan) = record_behind::plan(cluster, observed, policy) {
        return plan;
    }
    // Overridden settings are recorded before any election step, because they change which promises the election needs.
    let mut plan = overridden_settings::plan(cluster, observed, policy)
        .unwrap_or_else(|| situation(cluster, observed, policy, memory));
    plan.findings.extend(overridden_settings::findings(cluster, observed));
    plan.findings.extend(promotion::unconfirmed_epochs(cluster));
    if plan.findings.iter().all(|finding| finding.code != FindingCode::LeadersLostRepeatedly) {
        plan.findings.extend(losses::finding(cluster, observed, policy));
    }
    plan.findings.extend(crate::assessments::checked_wal::findings(cluster, observed));
    let stopped = crate::situations::by_hand::stopped_members(cluster, observed, policy, &plan.findings);
    plan.findings.extend(stopped);
    if plan.settled() {
        plan.change = scheduled_switchover::missed(cluster, observed, policy);
    }
    if !cluster.departed.is_empty() {
        let departed = deletion::departed(cluster, observed, policy);
        plan.findings.extend(departed.findings);
        if plan.settled() {
            plan.change = departed.change.or_else(|| remove_members::release(cluster, observed, policy, memory));
        }
    }
    // To repair an overridden sync set, the leader's node ends every WAL sender. The standbys then need a moment to reconnect, which is no
    // sign of a network fault. This comes last and leaves the error `commits_at_risk`, so it affects no decision.
    let may_reconnect = memory.cut.is_some_and(|since| observed.now < since + policy.cut_patience);
    if may_reconnect && plan.findings.iter().any(|finding| finding.code == FindingCode::CommitsAtRisk) {
        plan.findings.retain(|finding| finding.code != FindingCode::CutFromStandbys);
    }
    plan
}

fn situation(cluster: &ClusterRecord, observed: &Observed, policy: &Policy, memory: &mut Memory) -> Plan {
    match &cluster.leadership {
        // The epoch is recorded, and members promise it. Enough promises fence the old leader.
        Leadership::Electing { reason, preferred } => {
            election::plan(cluster, observed, policy, memory, *reason, *preferred)
        }
        // The new leader is recorded. Its node promotes it when it sees the record.
        Leadership::Chosen { leader } => promotion::await_promotion(cluster, observed, policy, memory, *leader),
        // The leader is promoted. The epoch counts only when `k` standbys of the sync set have flushed past the end of recovery.
        Leadership::Promoted { leader } => promotion::await_confirmation(cluster, observed, policy, memory, *leader),
        // The epoch is confirmed, which also publishes the leader: gateways route by the record.
        Leadership::Confirmed { leader } => match cluster.sleep.stage {
            None => steady_state::plan(cluster, observed, policy, memory, *leader)
                .or_else(|| sleep::when_idle(cluster, observed, policy)),
            Some(stage) => sleep::fall_asleep(cluster, observed, policy, memory, stage, *leader),
        },
        // No member runs. The wake opens an election.
        Leadership::Asleep { .. } => sleep::watch(cluster, observed, policy),
        // Another cluster or server may take the writes. Only a promotion or the end of the seal opens an election.
        Leadership::Following { head } | Leadership::Sealed { head } => {
            following::plan(cluster, observed, policy, memory, *head)
        }
    }
}

#[cfg(test)]
mod tests;
