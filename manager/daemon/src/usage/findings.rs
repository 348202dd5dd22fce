//! The findings for reservations that this node cannot honour.

use pgstead_types::record::{ClusterRecord, MemberRecord, Record};
use pgstead_types::resources::NodeCapacity;
use pgstead_types::{Finding, FindingCode, NodeId};

pub fn overcommitted(record: &Record, node: NodeId, capacity: &NodeCapacity) -> Option<Finding> {
    let excess = capacity.excess_in_words(record.reserved_on(node))?;
    let message = format!("the members on {} reserve {excess}; all keep running", record.nodes.get(&node)?.name);
    Some(Finding::warning(FindingCode::NodeOvercommitted, message).on_node(node))
}

/// For a member outside a cgroup with the controller `cpu`. That matters only if its cluster counts on a share.
pub fn without_cpu_controller(cluster: &ClusterRecord, member: &MemberRecord) -> Option<Finding> {
    (cluster.reservation().cpu.0 > 0 || cluster.spec.weight.is_some()).then(|| {
        let message = format!(
            "{} runs in no cgroup with the controller cpu; placement counts its reservation, but a busy neighbour can take its share",
            member.name
        );
        Finding::warning(FindingCode::CpuControllerMissing, message).on_cluster(cluster.id).on_member(member.id)
    })
}
