//! Decides whether the nodes have room for a change of the record. It compares the record before and after the change, so it covers
//! every kind of request (`docs/decisions/0112-measuring-and-admission.md`).

use pgstead_types::NodeId;
use pgstead_types::record::{ClusterRecord, Lifecycle, MemberRecord, Record};
use pgstead_types::resources::{NodeCapacity, Reservation, Shortage};

/// The CPU and memory that a change adds on one node, and that must fit there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Claim {
    member: String,
    node: NodeId,
    more: Reservation,
    /// The member has a reservation already. Such a change can wait for a node whose capacity is unknown; an undelete cannot.
    is_resize: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NoRoom {
    #[error(
        "node {node} has no room for {member} ({}): {shortage}; nothing was done. Ask for less, or move or shrink another \
         cluster there (`pgstead top --node {node}` lists them)", .shortage.code()
    )]
    Short { node: String, member: String, shortage: Shortage },
    #[error(
        "node {node} has not reported its CPU and memory, so {member} cannot grow there; nothing was done. Bring the node back, \
         or replace the member with `pgstead member move`"
    )]
    Unknown { node: String, member: String },
}

/// Restores, rollbacks and upgrades repair or replace data, and are never refused for room.
fn is_repair(before: Option<&ClusterRecord>, after: &ClusterRecord) -> bool {
    let is_copy = after.restored.is_some() || after.conversion.is_some() || after.planned.minor.rehearses.is_some();
    after.takes_place.is_some() || (before.is_none() && is_copy)
}

/// The claims of a change. It has none if nothing grows, if it is a repair, or if its spec only gets a warning.
pub fn calc_claims(before: &Record, after: &Record, is_broken: impl Fn(&MemberRecord) -> bool) -> Vec<Claim> {
    let mut claims = Vec::new();
    for cluster in after.clusters.changed_since(&before.clusters).filter_map(|id| after.clusters.get(&id)) {
        let former = before.clusters.get(&cluster.id);
        if !cluster.spec.must_fit() || is_repair(former, cluster) {
            continue;
        }
        let replaces_broken = |member: &MemberRecord| {
            let moved = cluster.moves().find(|moving| moving.to == member.id).map(|moving| moving.member);
            moved.and_then(|old| cluster.members.get(&old)).is_some_and(&is_broken)
        };
        for member in cluster.members.values() {
            let held = former
                .filter(|former| former.lifecycle == Lifecycle::Active && former.members.contains_key(&member.id));
            let more = cluster
                .reservation_of(member.id)
                .minus(held.map_or(Reservation::NONE, |held| held.reservation_of(member.id)));
            if more != Reservation::NONE && (held.is_some() || !replaces_broken(member)) {
                claims.push(Claim { member: member.name.clone(), node: member.node, more, is_resize: held.is_some() });
            }
        }
    }
    claims
}

/// Refuses the first claim that does not fit beside the reservations in `record`.
pub fn check_claims(
    record: &Record,
    claims: &[Claim],
    capacity_of: impl Fn(NodeId) -> Option<NodeCapacity>,
) -> Result<(), NoRoom> {
    claims.iter().try_for_each(|claim| {
        let (node, member) = (record.nodes.get(&claim.node), claim.member.clone());
        let node = node.map_or_else(|| claim.node.to_string(), |node| node.name.clone());
        let Some(capacity) = capacity_of(claim.node) else {
            return if claim.is_resize { Err(NoRoom::Unknown { node, member }) } else { Ok(()) };
        };
        let room = capacity.reservable().minus(record.reserved_on(claim.node));
        claim.more.shortage_in(room).map_or(Ok(()), |shortage| Err(NoRoom::Short { node, member, shortage }))
    })
}
