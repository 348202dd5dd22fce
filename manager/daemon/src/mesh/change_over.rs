//! Lets the nodes change over to a new mesh one at a time, once every pair has proven its tunnel. It acts only on the controller.

use super::exchange::Exchange;
use pgstead_types::NodeId;
use pgstead_types::network::mesh::{MeshChange, MeshSettings, MeshState, StateAsked};
use pgstead_types::record::Record;
use std::collections::BTreeMap;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(300);

pub(super) async fn run(exchange: &Exchange) {
    let mut records = exchange.consensus.watch_record();
    let is_changing_over = |record: &Record| record.network.mesh.as_ref().is_some_and(|mesh| !mesh.is_on);
    while records.wait_until(|record| is_changing_over(record)).await.is_ok() {
        if exchange.consensus.leadership().am_leader {
            let states = exchange.states(StateAsked::AsSeen).await;
            let record = exchange.consensus.record();
            let nodes = Vec::from_iter(record.accepted_nodes().map(|node| node.id));
            if let Some(node) = record.mesh().and_then(|mesh| decide_next(&mesh, &nodes, &states)) {
                exchange.propose(MeshChange::ChangeOver { node }).await;
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn decide_next(mesh: &MeshSettings, nodes: &[NodeId], states: &BTreeMap<NodeId, MeshState>) -> Option<NodeId> {
    for one in nodes {
        let (entry, state) = (mesh.nodes.get(one)?, states.get(one).filter(|state| state.trouble.is_none())?);
        for other in nodes.iter().filter(|other| *other != one) {
            let tunnel = state.tunnels.get(other)?;
            let is_due = entry.has_changed_over && mesh.nodes.get(other)?.has_changed_over;
            if !tunnel.is_proven || (is_due && !tunnel.carries_traffic) {
                return None;
            }
        }
    }
    // If the last node that waited was removed, repeating any change-over completes the mesh.
    mesh.nodes.iter().min_by_key(|(_, node)| (node.has_changed_over, node.number)).map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::plan::testing::{id, plan};
    use pgstead_types::network::mesh::{MeshNode, Tunnel};

    #[test]
    fn a_node_changes_over_only_when_all_tunnels_are_proven_and_the_earlier_nodes_are_done() {
        let (plan, all) = (plan("abc"), [id(1), id(2), id(3)]);
        let next = |changed: u8, tunnel: &dyn Fn(u8, u8) -> Tunnel| {
            let node = |mesh: &MeshNode| MeshNode { has_changed_over: mesh.number <= changed, ..mesh.clone() };
            let nodes = plan.nodes.iter().map(|(id, held)| (*id, node(&held.mesh))).collect();
            let tunnels = |from: u8| (1..=3).filter(|to| *to != from).map(|to| (id(to), tunnel(from, to))).collect();
            let states = (1..=3).map(|n| (id(n), MeshState { tunnels: tunnels(n), ..MeshState::default() })).collect();
            decide_next(&MeshSettings { network: plan.network, mtu: 1280, is_on: false, nodes }, &all, &states)
        };
        let proven = Tunnel { is_proven: true, ..Tunnel::default() };
        assert_eq!(next(0, &|from, to| Tunnel { is_proven: (from, to) != (3, 2), ..Tunnel::default() }), None);
        assert_eq!(next(0, &|_, _| proven.clone()), Some(id(1)));
        assert_eq!(next(1, &|_, _| proven.clone()), Some(id(2)));
        assert_eq!(next(2, &|_, _| proven.clone()), None);
        assert_eq!(next(2, &|from, to| Tunnel { carries_traffic: from + to == 3, ..proven.clone() }), Some(id(3)));
    }
}
