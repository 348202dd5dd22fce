//! The part of the record that says where clusters are served. It has no secret and is the same on every node, so any node can pass it on.

use super::name_index::NameIndex;
use super::replays::Replay;
use super::settings::NetworkSettings;
use crate::ids::{ClusterId, MemberId, NodeId, RecoveryId};
use crate::leader_changes::{Continuity, PlannedChange};
use crate::position::{Epoch, Timeline};
use crate::shared_map::SharedMap;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Directory {
    /// All nodes and edges, without those that are locked out.
    pub nodes: SharedMap<NodeId, DirectoryNode>,
    pub clusters: SharedMap<ClusterId, DirectoryCluster>,
    pub settings: NetworkSettings,
    #[serde(skip_serializing_if = "is_default")]
    pub keepers: DirectoryKeepers,
    #[serde(skip)]
    pub index: NameIndex<DirectoryCluster>,
}

/// The nodes that hold the full record. Both sets are empty while all nodes do.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectoryKeepers {
    pub present: BTreeSet<NodeId>,
    /// Connection strings of any cluster may still name these nodes.
    pub former: BTreeSet<NodeId>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectoryNode {
    pub name: String,
    pub host: String,
    /// The node's second address, on which only its gateway listens.
    #[serde(skip_serializing_if = "is_default")]
    pub client_address: Option<std::net::IpAddr>,
    /// The port on which the daemon listens.
    pub port: u16,
    pub region: String,
    #[serde(skip_serializing_if = "is_default")]
    pub is_edge: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub is_draining: bool,
    /// The host is in maintenance, or shuts down.
    #[serde(skip_serializing_if = "is_default")]
    pub is_away: bool,
    /// The self-signed certificate of the node's key. `None` until the key is recorded.
    pub root_pem: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectoryCluster {
    pub name: String,
    pub epoch: Epoch,
    pub postgres_port: u16,
    /// 0, like `read_only_port`, if the cluster uses only the shared port.
    #[serde(skip_serializing_if = "is_default")]
    pub read_write_port: u16,
    #[serde(skip_serializing_if = "is_default")]
    pub read_only_port: u16,
    /// The node of each member.
    pub members: BTreeMap<MemberId, NodeId>,
    /// The workers that had a member, and that connection strings may still name.
    #[serde(skip_serializing_if = "is_default")]
    pub former_nodes: Vec<NodeId>,
    /// The leader, while gateways may send clients to it.
    #[serde(skip_serializing_if = "is_default")]
    pub leader: Option<MemberId>,
    /// The newest leader, also while it is being replaced. Names keep pointing to its region meanwhile.
    pub last_leader: Option<MemberId>,
    /// The standbys that serve read-only sessions.
    #[serde(skip_serializing_if = "is_default")]
    pub replicas: BTreeSet<MemberId>,
    /// Why the cluster refuses clients. The text follows its name in the error.
    #[serde(skip_serializing_if = "is_default")]
    pub closed: Option<String>,
    /// A rollback has set the cluster aside. It keeps its `names`, and takes no clients.
    #[serde(skip_serializing_if = "is_default")]
    pub is_aside: bool,
    /// The cluster is asleep or falling asleep.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sleeps: bool,
    /// The cluster whose backup this one is reading. A worker that leads the source learns it only here.
    #[serde(skip_serializing_if = "is_default")]
    pub restores_from: Option<ClusterId>,
    pub continuity: Option<Continuity>,
    #[serde(skip_serializing_if = "is_default")]
    pub change: Option<PlannedChange>,
    pub timeline: Option<Timeline>,
    /// The spec's `[tls] names`.
    #[serde(skip_serializing_if = "is_default")]
    pub names: Vec<String>,
    /// The spec's consent to the shared port.
    #[serde(skip_serializing_if = "is_default")]
    pub on_shared_port: bool,
    /// The spec's consent to edges.
    #[serde(skip_serializing_if = "is_default")]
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

impl DirectoryCluster {
    pub fn has_own_ports(&self) -> bool {
        self.read_write_port != 0
    }

    pub fn has_member_on(&self, node: NodeId) -> bool {
        self.members.values().any(|host| *host == node)
    }

    fn all_names(&self) -> Vec<&str> {
        [&self.name].into_iter().chain(&self.names).map(String::as_str).collect()
    }
}

impl Directory {
    /// Makes look-ups by name independent of the number of clusters, until the clusters change again.
    pub fn update_index(&mut self) {
        self.index.follow(&self.clusters, DirectoryCluster::all_names);
    }

    /// The clusters that have this as their name or in their `[tls] names`, in any case of letters.
    pub fn clusters_called(&self, name: &str) -> Vec<(ClusterId, &DirectoryCluster)> {
        self.index.find(&self.clusters, DirectoryCluster::all_names, name)
    }

    pub fn cluster_named(&self, name: &str) -> Option<(ClusterId, &DirectoryCluster)> {
        self.clusters_called(name).into_iter().find(|(_, cluster)| cluster.name == name)
    }

    pub fn has_workers(&self) -> bool {
        !self.keepers.present.is_empty()
    }

    /// Whether the host holds the full record, so that its gateway can log in the clients of every cluster.
    pub fn is_keeper(&self, host: NodeId) -> bool {
        self.nodes.get(&host).is_some_and(|host| !host.is_edge)
            && (!self.has_workers() || self.keepers.present.contains(&host))
    }

    /// Whether the host's gateway logs in the cluster's clients. Other gateways can only relay them.
    pub fn serves(&self, host: NodeId, cluster: &DirectoryCluster) -> bool {
        self.is_keeper(host) || cluster.has_member_on(host)
    }

    /// Whether the node's gateway listens on the ports of all clusters. A shared address may move to any node.
    pub fn listens_for_all(&self, node: NodeId) -> bool {
        self.is_keeper(node) || self.keepers.former.contains(&node) || !self.settings.addresses.is_empty()
    }

    /// Whether the host's gateway listens on the cluster's own ports.
    pub fn listens_for(&self, host: NodeId, cluster: &DirectoryCluster) -> bool {
        let listens = match self.nodes.get(&host) {
            Some(listed) if listed.is_edge => cluster.on_edges,
            _ => self.listens_for_all(host) || cluster.has_member_on(host) || cluster.former_nodes.contains(&host),
        };
        listens && cluster.has_own_ports()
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
