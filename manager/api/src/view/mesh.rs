//! The mesh: its settings, its nodes, and the tunnel of each pair.

use super::finding::FindingView;
use super::world::World;
use crate::schema::ToSchema;
use pgstead_types::NodeId;
use pgstead_types::network::mesh::{MeshState, PathHealth};
use pgstead_types::record::{NodeRecord, Record};
use pgstead_types::survival::{Host, Part};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MeshView {
    pub stage: MeshStage,
    /// The network of the probes, such as `10.77.0.0/16`. `null` while the mesh is disabled.
    pub network: Option<String>,
    pub mtu_bytes: Option<u16>,
    pub nodes: Vec<MeshNodeView>,
    /// One for each pair of the mesh's nodes.
    pub tunnels: Vec<TunnelView>,
    pub findings: Vec<FindingView>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MeshStage {
    Disabled,
    /// The pairs test their tunnels. All traffic is still outside the mesh.
    Proving,
    ChangingOver,
    On,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MeshNodeView {
    pub name: String,
    pub region: String,
    /// `null` until the node has recorded its key.
    pub public_key: Option<String>,
    /// `null` behind NAT, and until the node has recorded its key.
    pub endpoint: Option<String>,
    pub has_changed_over: bool,
    /// Why the node cannot take part, or that it did not answer.
    pub trouble: Option<String>,
}

/// Each field has the worse value of the two ends, as far as they have answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TunnelView {
    pub between: Vec<String>,
    /// The node that passes the packets on. `null` on the direct path.
    pub relay: Option<String>,
    /// `healthy`, `drops_large_packets` or `silent`.
    #[schema(value_type = String)]
    pub health: PathHealth,
    /// Whether the pair's traffic goes through the mesh.
    pub carries_traffic: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct EnableMesh {
    /// A private IPv4 network of size /16 that no host uses. Default: `10.77.0.0/16`.
    pub network: Option<String>,
    /// Default: the present value, or 1280.
    #[schema(minimum = 576, maximum = 8920)]
    pub mtu_bytes: Option<u16>,
}

impl MeshView {
    pub(crate) fn new(world: &World<'_>, states: &BTreeMap<NodeId, MeshState>) -> Self {
        let mesh = world.record.mesh();
        let mut all: Vec<&NodeRecord> = world.record.accepted_nodes().collect();
        all.sort_by_key(|node| &node.name);
        let entry = |node: &NodeRecord| mesh.as_ref().and_then(|mesh| mesh.nodes.get(&node.id));
        let node = |node: &&NodeRecord| MeshNodeView {
            name: node.name.clone(),
            region: node.region.clone(),
            public_key: entry(node).map(|entry| entry.offer.public_key.clone()),
            endpoint: entry(node).and_then(|entry| entry.offer.endpoint).map(|endpoint| endpoint.to_string()),
            has_changed_over: entry(node).is_some_and(|entry| entry.has_changed_over),
            trouble: states.get(&node.id).map_or(Some("it does not answer".to_string()), |state| state.trouble.clone()),
        };
        let nodes: Vec<MeshNodeView> = all.iter().map(node).collect();
        all.retain(|node| entry(node).is_some());
        let pairs = all.iter().enumerate().flat_map(|(at, one)| all[at + 1..].iter().map(move |other| (*one, *other)));
        let findings = world.observed.iter().flat_map(|observed| &observed.findings);
        let findings = findings.filter(|finding| mesh.is_some() && finding.code.is_about_mesh());
        let findings: std::collections::BTreeSet<_> = findings.collect();
        Self {
            stage: match &mesh {
                None => MeshStage::Disabled,
                Some(mesh) if mesh.is_on => MeshStage::On,
                Some(_) if nodes.iter().any(|node| node.has_changed_over) => MeshStage::ChangingOver,
                Some(_) => MeshStage::Proving,
            },
            network: mesh.as_ref().map(|mesh| format!("{}/16", mesh.network)),
            mtu_bytes: mesh.as_ref().map(|mesh| mesh.mtu),
            tunnels: pairs.map(|(one, other)| tunnel(world, states, one, other)).collect(),
            nodes,
            findings: findings.into_iter().map(|finding| FindingView::new(world, finding)).collect(),
        }
    }

    /// Whether every pair's traffic goes through a healthy tunnel.
    pub fn is_complete(&self) -> bool {
        let works = |tunnel: &TunnelView| tunnel.carries_traffic && tunnel.health == PathHealth::Healthy;
        self.stage == MeshStage::On && self.tunnels.iter().all(works)
    }
}

fn tunnel(world: &World<'_>, states: &BTreeMap<NodeId, MeshState>, one: &NodeRecord, other: &NodeRecord) -> TunnelView {
    let end = |(from, to): (NodeId, NodeId)| Some(states.get(&from)?.tunnels.get(&to).cloned().unwrap_or_default());
    let ends: Vec<_> = [(one.id, other.id), (other.id, one.id)].into_iter().filter_map(end).collect();
    TunnelView {
        between: vec![one.name.clone(), other.name.clone()],
        relay: ends.iter().find_map(|end| end.relay).map(|relay| world.node_ref(relay).name),
        health: ends.iter().map(|end| end.health).min().unwrap_or_default(),
        carries_traffic: !ends.is_empty() && ends.iter().all(|end| end.carries_traffic),
    }
}

/// Whether a loss takes every relay of the nodes behind NAT. Their regions then cannot reach each other.
pub(super) fn loses_every_relay(record: &Record, is_lost: impl Fn(&NodeRecord) -> bool) -> bool {
    let Some(mesh) = record.mesh().filter(|mesh| mesh.is_on) else { return false };
    let relays = mesh.nodes.iter().filter(|(_, node)| node.offer.endpoint.is_some());
    relays.filter_map(|(id, _)| record.nodes.get(id)).all(is_lost)
}

/// The region that is left to a cluster without relays: the leader's region, or else the one with most voters.
pub(super) fn region_left(hosts: &[Host], is_lost: impl Fn(&Host) -> bool) -> Option<String> {
    let left = || hosts.iter().filter(|host| !is_lost(host));
    let votes = |of: &Host| left().filter(|host| host.votes && host.place.region == of.place.region).count();
    left().max_by_key(|host| (host.part == Part::Leader, votes(host))).map(|host| host.place.region.clone())
}
