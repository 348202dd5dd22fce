//! Whether the members of a lost node have a host to go to. Placement also checks the room there.

use super::World;
use pgstead_types::NodeId;
use pgstead_types::record::{ClusterRecord, NodeService};

/// Whether some host could get one more member of the cluster, if it has the room.
pub(super) fn has_spare_host(world: &World<'_>, cluster: &ClusterRecord) -> bool {
    world.record.nodes.values().any(|node| {
        node.service == NodeService::Open
            && world.is_reachable(node.id) == Some(true)
            && (cluster.spec.regions.is_empty() || cluster.spec.regions.contains(&node.region))
            && cluster.members.values().all(|member| member.node != node.id)
    })
}

/// Whether a drain of the node could move any member.
pub(super) fn can_move_members(world: &World<'_>, node: NodeId) -> bool {
    world.record.clusters_on(node).any(|(cluster, _)| cluster.spec.members > 1 && has_spare_host(world, cluster))
}
