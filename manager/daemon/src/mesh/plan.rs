//! The part of the record that a node needs for its tunnels, and the addresses and relays that follow from it.

use pgstead_types::network::mesh::{MeshNode, MeshOffer};
use pgstead_types::record::Record;
use pgstead_types::{NodeId, RecoveryId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

/// Each relay costs a pair ten probes a second in each direction.
const RELAYS_MAX: usize = 3;

/// A plan with its place in the record's history. The default is older than any other.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct IssuedPlan {
    pub recovery: Option<RecoveryId>,
    pub revision: u64,
    /// `None` while the mesh is disabled.
    pub plan: Option<Plan>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Plan {
    pub network: Ipv4Addr,
    pub mtu: u16,
    /// The first and last port of the clusters' range.
    pub cluster_ports: (u16, u16),
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub more_ports: Vec<pgstead_types::network::ports::PortRange>,
    pub nodes: BTreeMap<NodeId, PlanNode>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct PlanNode {
    pub mesh: MeshNode,
    pub region: String,
    pub daemon_port: u16,
    /// For a worker, the nodes that have a member of one of its clusters. `None` for a node that works with all others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partners: Option<BTreeSet<NodeId>>,
}

impl IssuedPlan {
    /// `None` on a node that has not received the record yet.
    pub fn of(record: &Record, recovery: Option<RecoveryId>) -> Option<Self> {
        let deployment = record.deployment.as_ref()?;
        let node = |(id, mesh): (NodeId, MeshNode)| {
            let node = record.nodes.get(&id)?;
            Some((
                id,
                PlanNode { mesh, region: node.region.clone(), daemon_port: node.port, partners: partners(record, id) },
            ))
        };
        let plan = record.mesh().map(|mesh| Plan {
            network: mesh.network,
            mtu: mesh.mtu,
            cluster_ports: (deployment.port_first, deployment.port_last),
            more_ports: deployment.more_ports.clone(),
            nodes: mesh.nodes.into_iter().filter_map(node).collect(),
        });
        Some(Self { recovery, revision: record.revision, plan })
    }

    /// The plan, if the other nodes know this one by the key and address that it has now.
    pub fn including(&self, me: NodeId, own: &MeshOffer) -> Option<&Plan> {
        let is_own = |recorded: &MeshOffer| recorded.public_key == own.public_key && recorded.address == own.address;
        self.plan.as_ref().filter(|plan| plan.offer_of(me).is_some_and(is_own))
    }
}

/// With the shared port or a shared address, any gateway may relay sessions to any other.
fn partners(record: &Record, node: NodeId) -> Option<BTreeSet<NodeId>> {
    if record.is_keeper(node) || record.network.shared_port.is_some() || !record.network.addresses.is_empty() {
        return None;
    }
    let members = record.clusters_on(node).flat_map(|(cluster, _)| cluster.members.values());
    Some(members.map(|member| member.node).collect())
}

impl Plan {
    /// Whether the two are workers that share no cluster. A node behind NAT keeps all its probes, because they hold the NAT open.
    pub fn are_strangers(&self, one: NodeId, other: NodeId) -> bool {
        let is_strange = |of: NodeId, to: NodeId| {
            let node = self.nodes.get(&of).filter(|node| node.mesh.offer.endpoint.is_some());
            node.and_then(|node| node.partners.as_ref()).is_some_and(|partners| !partners.contains(&to))
        };
        is_strange(one, other) && is_strange(other, one)
    }

    pub fn offer_of(&self, node: NodeId) -> Option<&MeshOffer> {
        self.nodes.get(&node).map(|node| &node.mesh.offer)
    }

    /// 0 for a node outside the mesh.
    pub fn number(&self, node: NodeId) -> u8 {
        self.nodes.get(&node).map_or(0, |node| node.mesh.number)
    }

    pub fn numbered(&self, number: u8) -> Option<NodeId> {
        self.nodes.iter().find(|(_, node)| node.mesh.number == number).map(|(id, _)| *id)
    }

    pub fn peers(&self, me: NodeId) -> impl Iterator<Item = (NodeId, &PlanNode)> {
        self.nodes.iter().filter(move |(id, _)| **id != me).map(|(id, node)| (*id, node))
    }

    /// The address at which probes reach the node `to` if their first hop is the node `first`.
    ///
    /// WireGuard chooses a peer by the destination alone. So each first hop has a /24 of its own, and each node has an address in it.
    pub fn probe_address(&self, first: u8, to: u8) -> Ipv4Addr {
        let [a, b, ..] = self.network.octets();
        Ipv4Addr::new(a, b, first, to)
    }

    /// The numbers of the nodes through which a pair probes. Both ends get the same answer.
    pub fn relays(&self, one: NodeId, other: NodeId) -> Vec<u8> {
        let (Some(a), Some(b)) = (self.nodes.get(&one), self.nodes.get(&other)) else { return Vec::new() };
        let can_meet = |x: &PlanNode, y: &PlanNode| x.mesh.offer.endpoint.or(y.mesh.offer.endpoint).is_some();
        let others = self.peers(one).filter(|(id, _)| *id != other).map(|(_, node)| node);
        let mut left: Vec<&PlanNode> = others.filter(|node| can_meet(node, a) && can_meet(node, b)).collect();
        // A broken line separates two regions, so a relay in a further region is worth most.
        let mut regions = vec![&a.region, &b.region];
        let mut chosen = Vec::new();
        while chosen.len() < RELAYS_MAX {
            let rank =
                |node: &PlanNode| (regions.iter().filter(|used| ***used == node.region).count(), node.mesh.number);
            let Some(best) = left.iter().copied().min_by_key(|node| rank(node)) else { break };
            left.retain(|node| node.mesh.number != best.mesh.number);
            regions.push(&best.region);
            chosen.push(best.mesh.number);
        }
        chosen
    }
}

#[cfg(test)]
pub mod testing {
    use super::*;

    pub fn id(number: u8) -> NodeId {
        NodeId::from_uuid(uuid::Uuid::from_u128(number.into()))
    }

    /// One letter for each node gives its region. A capital letter is a node behind NAT.
    pub fn plan(regions: &str) -> Plan {
        let node = |(region, number): (char, u8)| {
            let address = Ipv4Addr::new(10, 0, 0, number);
            let endpoint = region.is_lowercase().then_some((address, 7481).into());
            let offer = MeshOffer { public_key: format!("key{number}"), address, endpoint };
            let mesh = MeshNode { number, has_changed_over: true, offer };
            (
                id(number),
                PlanNode { mesh, region: region.to_lowercase().to_string(), daemon_port: 7480, partners: None },
            )
        };
        let nodes = regions.chars().zip(1..).map(node).collect();
        Plan {
            network: Ipv4Addr::new(10, 77, 0, 0),
            mtu: 1280,
            cluster_ports: (6400, 6999),
            more_ports: Vec::new(),
            nodes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::testing::{id, plan};

    #[test]
    fn relays_come_from_further_regions_first_and_both_ends_agree() {
        let plan = plan("aabbccd");
        assert_eq!(plan.relays(id(1), id(3)), [5, 7, 2]);
        assert_eq!(plan.relays(id(3), id(1)), [5, 7, 2]);
    }

    #[test]
    fn a_node_behind_nat_relays_only_between_nodes_with_endpoints() {
        let plan = plan("abCD");
        assert_eq!(plan.relays(id(1), id(2)), [3, 4]);
        assert_eq!(plan.relays(id(1), id(3)), [2]);
        assert_eq!(plan.relays(id(3), id(4)), [1, 2]);
    }
}
