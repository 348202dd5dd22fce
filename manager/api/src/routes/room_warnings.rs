//! Warns of a request that is accepted although a node has no room for it, and of its dry run.

use crate::backend::{Accepted, Backend};
use axum::response::Response;
use pgstead_types::NodeId;
use pgstead_types::record::{ClusterRecord, MemberRecord, NodeRecord, Record};
use pgstead_types::resources::Reservation;
use pgstead_types::spec::{ClusterSpec, HostRule};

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
    let own = cluster.reservation_of(member.id);
    let shortage = own.shortage_in(room_on(backend, record, member.node, own)?)?;
    let node = &record.nodes.get(&member.node)?.name;
    Some(format!("{} overcommits node {node}: {shortage}{}", member.name, advice(&cluster.spec)))
}

/// The warnings of a dry run, for the spec of a new cluster or the changed spec of `held`.
pub(super) fn of_plan(backend: &dyn Backend, held: Option<&ClusterRecord>, spec: &ClusterSpec) -> Vec<String> {
    let record = backend.record();
    let lack_on = |node: &NodeRecord, own: Reservation| {
        let shared = spec.reservation();
        let memory = HostRule::of(&spec.hosts, &node.name, &node.labels).memory.map_or(shared.memory, |size| size.0);
        let wanted = Reservation { memory, ..shared };
        let shortage = wanted.shortage_in(room_on(backend, &record, node.id, own)?)?;
        let grows = wanted.shortage_in(own).is_some();
        grows.then(|| format!("{}: {shortage}{}", node.name, advice(spec)))
    };
    if let Some(held) = held {
        let of_held = |member: &MemberRecord| {
            let lack = lack_on(record.nodes.get(&member.node)?, held.reservation_of(member.id))?;
            Some(format!("{} would overcommit node {lack}", member.name))
        };
        return held.members.values().filter_map(of_held).collect();
    }
    // The nodes of new members are not known yet. Placement prefers nodes with room.
    let lacks = Vec::from_iter(record.nodes.values().filter_map(|node| lack_on(node, Reservation::NONE)));
    let has_room = record.nodes.len() - lacks.len() >= usize::from(spec.members);
    let example = lacks.first().filter(|_| !has_room);
    Vec::from_iter(example.map(|lack| format!("{} would overcommit a node, such as {lack}", spec.name)))
}

/// The room for a member that now reserves `own` on the node. `None` until the node has reported.
fn room_on(backend: &dyn Backend, record: &Record, node: NodeId, own: Reservation) -> Option<Reservation> {
    let others = record.reserved_on(node).minus(own);
    Some(backend.usage_of_node(node)?.capacity.reservable().minus(others))
}

fn advice(spec: &ClusterSpec) -> &'static str {
    if spec.must_fit() { "" } else { ". With cpu in the spec, pgstead refuses a cluster that does not fit" }
}
