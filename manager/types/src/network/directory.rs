//! The part of the record that says where clusters are served. It has no secret and is the same on every node, so any node can pass it on.

use super::replays::Replay;
use super::settings::NetworkSettings;
use crate::ids::{ClusterId, MemberId, NodeId, RecoveryId};
use crate::leader_changes::{Continuity, PlannedChange};
use crate::position::{Epoch, Timeline};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Directory {
    /// All nodes and edges, without those that are locked out.
    pub nodes: BTreeMap<NodeId, DirectoryNode>,
    pub clusters: BTreeMap<ClusterId, DirectoryCluster>,
    pub settings: NetworkSettings,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectoryNode {
    pub name: String,
    pub host: String,
    /// The port on which the daemon listens.
    pub port: u16,
    pub region: String,
    pub is_edge: bool,
    pub is_draining: bool,
    /// The self-signed certificate of the node's key. `None` until the key is recorded.
    pub root_pem: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectoryCluster {
    pub name: String,
    pub epoch: Epoch,
    pub postgres_port: u16,
    pub read_write_port: u16,
    pub read_only_port: u16,
    /// The node of each member.
    pub members: BTreeMap<MemberId, NodeId>,
    /// The leader, while gateways may send clients to it.
    pub leader: Option<MemberId>,
    /// The newest leader, also while it is being replaced. Names keep pointing to its region meanwhile.
    pub last_leader: Option<MemberId>,
    /// The standbys that serve read-only sessions.
    pub replicas: BTreeSet<MemberId>,
    /// Why the cluster refuses clients. The text follows its name in the error.
    pub closed: Option<String>,
    /// A rollback has set the cluster aside. It keeps its `names`, and takes no clients.
    pub is_aside: bool,
    /// The cluster is asleep or falling asleep.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sleeps: bool,
    pub continuity: Option<Continuity>,
    pub change: Option<PlannedChange>,
    pub timeline: Option<Timeline>,
    /// The spec's `[tls] names`.
    pub names: Vec<String>,
    /// The spec's consent to the shared port.
    pub on_shared_port: bool,
    /// The spec's consent to edges.
    pub on_edges: bool,
}

/// Orders directories. A recovery of the record may repeat revision numbers, and its id grows with the time of day.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct DirectoryVersion {
    pub recovery: Option<RecoveryId>,
    pub revision: u64,
}

/// A directory as one node has derived it from its own copy of the record.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct IssuedDirectory {
    pub version: DirectoryVersion,
    pub by: NodeId,
    pub directory: Directory,
}

impl Directory {
    pub fn cluster_named(&self, name: &str) -> Option<(ClusterId, &DirectoryCluster)> {
        self.clusters.iter().find(|(_, cluster)| cluster.name == name).map(|(id, cluster)| (*id, cluster))
    }

    pub fn node_of(&self, cluster: &DirectoryCluster, member: MemberId) -> Option<(NodeId, &DirectoryNode)> {
        let node = *cluster.members.get(&member)?;
        Some((node, self.nodes.get(&node)?))
    }

    /// The replays that the gateway on `node` serves. An edge serves only those whose cluster allows edges.
    pub fn replays_on(&self, node: NodeId) -> impl Iterator<Item = (&String, &Replay)> {
        let is_edge = self.nodes.get(&node).is_some_and(|node| node.is_edge);
        let allows_edges = |name: &str| self.cluster_named(name).is_some_and(|(_, cluster)| cluster.on_edges);
        self.settings.replays.iter().filter(move |(_, replay)| !is_edge || allows_edges(&replay.cluster))
    }

    /// The region of the cluster's newest leader.
    pub fn leader_region(&self, cluster: &DirectoryCluster) -> Option<&str> {
        self.node_of(cluster, cluster.last_leader?).map(|(_, node)| node.region.as_str())
    }
}
