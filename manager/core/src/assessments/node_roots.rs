//! Whether the members that could be elected would accept a standby's replication certificate. A node's key signs that certificate, so
//! they must have loaded the node's root.

use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, MemberRecord, SyncSet};

/// False while a reachable standby of `set` streams without having loaded the root of the node of `member`. Other members of the set do
/// not count: they load the roots before they are promoted, and waiting for them could last for ever.
pub(crate) fn is_trusted_by_set(
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    set: &SyncSet,
    member: &MemberRecord,
) -> bool {
    let recorded = observed.key_serials.get(&member.node).filter(|_| cluster.secrets.trust.stage.has_own_leaves());
    let Some(serial) = recorded else { return true };
    let reports = set.members.iter().filter_map(|other| observed.fresh(cluster, other.member, policy));
    let mut streaming =
        reports.filter(|report| report.as_standby().and_then(|seen| seen.receiver).is_some_and(|seen| seen.streaming));
    streaming.all(|report| report.trust_serial >= *serial)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{World, lag, member, node, set, world};
    use pgstead_types::trust::cluster::TrustStage;

    #[test]
    fn a_new_nodes_member_waits_for_reachable_standbys_only() {
        let mut world = world().leader("a").standby("b", lag(0)).standby("n", lag(0));
        world.observed.key_serials.insert(node("n"), 7);
        let is_trusted = |world: &World| {
            let new = &world.record.members[&member("n")];
            is_trusted_by_set(&world.record, &world.observed, &world.policy, &set(&["b"], 1), new)
        };
        assert!(is_trusted(&world), "the cluster's CA signs");
        world.record.secrets.trust.stage = TrustStage::NodeKeys;
        assert!(!is_trusted(&world));
        world.observed.nodes.get_mut(&node("b")).unwrap().report.members[0].trust_serial = 7;
        assert!(is_trusted(&world));
        world.observed.nodes.remove(&node("b"));
        assert!(is_trusted(&world));
    }
}
