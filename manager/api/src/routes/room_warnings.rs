//! Warns of a request that was accepted although a node has no room for it.

use crate::backend::{Accepted, Backend};
use axum::response::Response;
use pgstead_types::record::{ClusterRecord, MemberRecord, Record};

/// Answers 202, with a further warning for each of the cluster's members that does not fit on its node.
pub(super) fn accepted(backend: &dyn Backend, accepted: Accepted, mut warnings: Vec<String>) -> Response {
    let record = backend.record();
    if let Some(cluster) = record.clusters.get(&accepted.cluster) {
        let staying =
            cluster.members.values().filter(|member| cluster.moves().all(|moving| moving.member != member.id));
        warnings.extend(staying.filter_map(|member| of_member(backend, &record, cluster, member)));
    }
    super::accepted_with(accepted, warnings)
}

fn of_member(backend: &dyn Backend, record: &Record, cluster: &ClusterRecord, member: &MemberRecord) -> Option<String> {
    let others = record.reserved_on(member.node).minus(cluster.reservation_of(member.id));
    let room = backend.usage_of_node(member.node)?.capacity.reservable().minus(others);
    let (shortage, node) =
        (cluster.reservation_of(member.id).shortage_in(room)?, &record.nodes.get(&member.node)?.name);
    let advice = if cluster.spec.must_fit() {
        ""
    } else {
        ". With cpu in the spec, pgstead refuses a cluster that does not fit"
    };
    Some(format!("{} overcommits node {node}: {shortage}{advice}", member.name))
}
