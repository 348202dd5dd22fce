//! Enables and disables the mesh, gives its nodes their numbers, and records their change-over.

use crate::codes::EventKind;
use crate::ids::NodeId;
use crate::network::mesh::{
    INSIDE_CHECK_PORT, MTU_DEFAULT, MeshChange, MeshNode, MeshOffer, MeshSettings, NETWORK_DEFAULT, NODES_MAX,
    OUTSIDE_CHECK_PORT, is_in_network,
};
use crate::record::Record;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::time::WallTime;
use std::net::Ipv4Addr;

impl Record {
    /// The mesh without the nodes that were removed or locked out.
    pub fn mesh(&self) -> Option<MeshSettings> {
        let mut mesh = self.network.mesh.clone()?;
        mesh.nodes.retain(|id, _| self.nodes.contains_key(id) && !self.removed_nodes.contains(id));
        Some(mesh)
    }

    pub(super) fn change_mesh(&mut self, at: WallTime, change: &MeshChange) -> Result<(), Refusal> {
        let enabled = || self.mesh().ok_or_else(|| conflict("the mesh is not enabled; run `pgstead mesh enable`"));
        let name = |id: &NodeId| {
            let node = self.accepted_nodes().find(|node| node.id == *id);
            node.map(|node| node.name.clone()).ok_or_else(|| not_found("node", id))
        };
        let (mesh, message, node) = match change {
            MeshChange::Enable { network, mtu } => {
                let mesh = self.enabled_mesh(*network, *mtu)?;
                let message = format!("the mesh is enabled on {}/16, with an MTU of {}", mesh.network, mesh.mtu);
                (Some(mesh), message, None)
            }
            MeshChange::Disable => (None, "the mesh is disabled".to_string(), None),
            MeshChange::Offer { node, offer: Some(offer) } => {
                let (mut mesh, name) = (enabled()?, name(node)?);
                put_offer(&mut mesh, *node, offer)?;
                (Some(mesh), format!("node {name} has recorded its key and address for the mesh"), Some(*node))
            }
            MeshChange::Offer { node, offer: None } => {
                let mut mesh = enabled()?;
                mesh.nodes.remove(node);
                (Some(mesh), format!("node {} has left the mesh", name(node)?), Some(*node))
            }
            MeshChange::ChangeOver { node } => {
                let mut mesh = enabled()?;
                mesh.nodes.get_mut(node).ok_or_else(|| not_found("node of the mesh", node))?.has_changed_over = true;
                mesh.is_on |= mesh.nodes.values().all(|node| node.has_changed_over);
                (Some(mesh), format!("node {} changes over to the mesh", name(node)?), Some(*node))
            }
        };
        if mesh != self.network.mesh {
            self.network.mesh = mesh;
            self.note(at, EventKind::MeshChanged, message, None, node);
        }
        Ok(())
    }

    fn enabled_mesh(&self, network: Option<Ipv4Addr>, mtu: Option<u16>) -> Result<MeshSettings, Refusal> {
        if let Some(held) = self.mesh() {
            if network.is_some_and(|network| network != held.network) {
                let why =
                    format!("the mesh uses {}/16; run `pgstead mesh disable` before you change that", held.network);
                return Err(conflict(why));
            }
            return Ok(MeshSettings { mtu: mtu.unwrap_or(held.mtu), ..held });
        }
        let network = network.unwrap_or(NETWORK_DEFAULT);
        if self.accepted_nodes().count() > NODES_MAX.into() {
            return Err(too_many_nodes());
        }
        for node in self.accepted_nodes() {
            if let Some(address) = node.host.parse().ok().filter(|address| is_in_network(network, *address)) {
                return Err(overlap(network, address));
            }
        }
        for port in [OUTSIDE_CHECK_PORT, INSIDE_CHECK_PORT] {
            self.check_port_is_free(port)
                .map_err(|why| conflict(format!("the mesh needs TCP port {port}, but {why}")))?;
        }
        Ok(MeshSettings { network, mtu: mtu.unwrap_or(MTU_DEFAULT), is_on: false, nodes: Default::default() })
    }
}

fn put_offer(mesh: &mut MeshSettings, node: NodeId, offer: &MeshOffer) -> Result<(), Refusal> {
    offer.check().map_err(conflict)?;
    if is_in_network(mesh.network, offer.address) {
        return Err(overlap(mesh.network, offer.address));
    }
    let mut others = mesh.nodes.iter().filter(|(id, _)| **id != node).map(|(_, other)| &other.offer);
    if others.any(|other| other.address == offer.address || other.public_key == offer.public_key) {
        let address = offer.address;
        return Err(conflict(format!(
            "another node of the mesh has the address {address} or the same key; each needs its own"
        )));
    }
    let free = (1..=NODES_MAX).find(|number| mesh.nodes.values().all(|other| other.number != *number));
    let held = mesh.nodes.get(&node).map(|held| (held.number, held.has_changed_over));
    let (number, has_changed_over) = held.or(free.map(|number| (number, mesh.is_on))).ok_or_else(too_many_nodes)?;
    mesh.nodes.insert(node, MeshNode { number, has_changed_over, offer: offer.clone() });
    Ok(())
}

fn too_many_nodes() -> Refusal {
    conflict(format!("the mesh takes at most {NODES_MAX} nodes"))
}

fn overlap(network: Ipv4Addr, address: Ipv4Addr) -> Refusal {
    conflict(format!(
        "a node has the address {address}, which is in {network}/16; choose an unused network with --network"
    ))
}
