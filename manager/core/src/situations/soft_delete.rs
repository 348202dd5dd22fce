//! Handles a deleted cluster that can still be undeleted: waits for its members to stop, and removes it when its retention has passed.

use super::deletion;
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterChange, ClusterRecord, Deleted, MemberRecord};
use pgstead_types::report::PostgresSeen;
use pgstead_types::{Finding, FindingCode};

pub(crate) fn plan(
    cluster: &ClusterRecord,
    deleted: &Deleted,
    observed: &Observed,
    policy: &Policy,
    memory: &mut Memory,
) -> Plan {
    let mut plan = deletion::departed(cluster, observed, policy);
    let name = &cluster.spec.name;
    let stopped = |member: &MemberRecord| {
        let seen = observed.fresh(cluster, member.id, policy);
        seen.is_some_and(|seen| matches!(seen.postgres, PostgresSeen::Down { .. }))
    };
    if let Some(operation) = deleted.operation {
        memory.deleted = None;
        // Retention starts when all members have stopped. Until then clients may still commit, and those commits must be kept for the full
        // time.
        let text = format!(
            "{name} is deleted, and its members are being stopped; it is kept until all of them have and {} is past. \
             `pgstead cluster undelete {name}` gives it back, `pgstead cluster delete {name} --purge` removes it without waiting",
            deleted.until
        );
        plan = plan.with(Finding::info(FindingCode::Deleted, text).on_cluster(cluster.id));
        if plan.settled() && cluster.members.values().all(stopped) {
            plan.ended = Some((operation, None));
        }
        return plan;
    }
    // The lost entries may have let this cluster serve, as the undo of an upgrade does. It would then have the only copy of some commits.
    if cluster.recovering().is_some() {
        let text = format!(
            "{name} may have commits that the recovered record does not know, so it is kept without a time limit; \
             `pgstead cluster delete {name} --purge` removes it"
        );
        return plan.with(Finding::info(FindingCode::Deleted, text).on_cluster(cluster.id));
    }
    let text =
        format!("{name} is deleted and kept until {}; `pgstead cluster undelete {name}` gives it back", deleted.until);
    if !cluster.is_kept_by_upgrade() {
        plan = plan.with(Finding::info(FindingCode::Deleted, text).on_cluster(cluster.id));
    }
    let seen = memory.deleted.filter(|(removal, _)| *removal == deleted.removal);
    let (_, since) = *memory.deleted.insert(seen.unwrap_or((deleted.removal, observed.now)));
    // The controller also counts the retention on its monotonic clock, so a system clock that jumps forward removes nothing.
    let counted = since + deleted.keep();
    if observed.now < counted {
        return plan.until(counted);
    }
    // A deleted cluster's removal date is ignored if it is more than the whole retention period away. A clock that was ahead set that date,
    // and must not keep the cluster forever.
    let over = observed.wall >= deleted.until || observed.wall.plus(deleted.keep()) < deleted.until;
    if over && plan.settled() {
        plan.change = Some(ClusterChange::RequestDelete { operation: deleted.removal });
    }
    plan
}

/// The text that explains why a deleted cluster accepts no operations.
pub(crate) fn deleted_message(cluster: &ClusterRecord) -> String {
    cluster.check_active().err().map(|refusal| refusal.to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests;
