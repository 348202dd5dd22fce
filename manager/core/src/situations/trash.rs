//! A deleted cluster that is kept: its members are seen to stop, and it is removed when its time is over.

use super::deletion;
use crate::memory::Memory;
use crate::observed::Observed;
use crate::plan::Plan;
use crate::timeouts::Policy;
use pgstead_types::Finding;
use pgstead_types::record::{ClusterChange, ClusterRecord, Deleted, MemberRecord};
use pgstead_types::report::PostgresSeen;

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
        // Clients may still write to a member that has not heard of it, and what they write is to be kept as long as all else.
        let text = format!(
            "{name} is deleted, and its members are being stopped; it is kept until all of them have and {} is past. \
             `pgstead cluster undelete {name}` gives it back, `pgstead cluster delete {name} --now` removes it without waiting",
            deleted.until
        );
        plan = plan.with(Finding::info("deleted", text).on_cluster(cluster.id));
        if plan.settled() && cluster.members.values().all(stopped) {
            plan.ended = Some((operation, None));
        }
        return plan;
    }
    let text =
        format!("{name} is deleted and kept until {}; `pgstead cluster undelete {name}` gives it back", deleted.until);
    plan = plan.with(Finding::info("deleted", text).on_cluster(cluster.id));
    let seen = memory.deleted.filter(|(removal, _)| *removal == deleted.removal);
    let (_, since) = *memory.deleted.insert(seen.unwrap_or((deleted.removal, observed.now)));
    // A clock that was put forward is no reason to remove anything: this controller has counted all that time itself as well.
    let counted = since + deleted.keep();
    if observed.now < counted {
        return plan.until(counted);
    }
    // Nor is one that was ahead when it was deleted a reason to keep it for ever.
    let over = observed.wall >= deleted.until || observed.wall.plus(deleted.keep()) < deleted.until;
    if over && plan.settled() {
        plan.change = Some(ClusterChange::RequestDelete { operation: deleted.removal });
    }
    plan
}

/// Why nothing can be asked of it now.
pub(crate) fn says(cluster: &ClusterRecord) -> String {
    match cluster.deleted() {
        Some(_) => format!("the cluster is deleted; `pgstead cluster undelete {}` brings it back", cluster.spec.name),
        None => "the cluster is being deleted".into(),
    }
}

#[cfg(test)]
mod tests;
