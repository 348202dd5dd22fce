//! Says which nodes serve a cluster's clients, and whose keys its members trust. A worker that joins is neither, so it changes no cluster.

use crate::ids::{ClusterId, NodeId};
use crate::record::{ClusterRecord, Record};
use std::collections::BTreeSet;

/// Each adds a name to the certificates. An earlier worker closes the cluster's ports, and clients try the next host of their string.
const FORMER_NODES_MAX: usize = 16;

impl Record {
    /// Whether the node's gateway logs in the cluster's clients.
    pub fn serves(&self, node: NodeId, cluster: &ClusterRecord) -> bool {
        self.is_keeper(node) || cluster.member_on(node).is_some()
    }

    /// The nodes whose gateways can hold sessions of the cluster: the keepers, and the nodes of its members.
    pub fn serving_nodes(&self, cluster: ClusterId) -> BTreeSet<NodeId> {
        let members = self.clusters.get(&cluster).into_iter().flat_map(|cluster| cluster.members.values());
        let nodes = self.keeper_nodes().map(|node| node.id).chain(members.map(|member| member.node));
        nodes.filter(|node| self.nodes.contains_key(node) && !self.is_locked_out(*node)).collect()
    }

    /// The nodes whose keys may sign logins at the cluster's members. The heads of other clusters that stream from it count too.
    pub fn trusted_nodes(&self, cluster: &ClusterRecord) -> BTreeSet<NodeId> {
        if !self.has_workers() {
            return self.trust.node_keys.keys().copied().collect();
        }
        let guests = cluster.guests.iter().filter_map(|guest| match &self.listed {
            Some(listed) => listed.values().find_map(|other| other.members.get(&guest.member).copied()),
            None => Some(self.cluster_of_member(guest.member)?.members.get(&guest.member)?.node),
        });
        let members = cluster.members.values().map(|member| member.node);
        self.keepers.chosen.iter().copied().chain(members).chain(guests).collect()
    }

    /// Remembers the nodes of the members that have just left the cluster.
    pub(super) fn note_former_nodes(&mut self, cluster: ClusterId) {
        let has_workers = self.has_workers();
        if let Some(cluster) = self.clusters.get_mut(&cluster).filter(|_| has_workers) {
            cluster.add_former_nodes(cluster.departed.values().map(|departed| departed.member.node).collect());
        }
    }

    /// The connection strings of `old` lead to `new` from now on.
    pub(super) fn hand_over_former_nodes(&self, old: &ClusterRecord, new: &mut ClusterRecord) {
        if self.has_workers() {
            let members = old.members.values().map(|member| member.node);
            new.add_former_nodes(old.secrets.trust.former_nodes.iter().copied().chain(members).collect());
        }
    }
}

impl ClusterRecord {
    fn add_former_nodes(&mut self, nodes: Vec<NodeId>) {
        let former = &mut self.secrets.trust.former_nodes;
        for node in nodes {
            former.retain(|other| *other != node);
            former.push(node);
        }
        former.drain(..former.len().saturating_sub(FORMER_NODES_MAX));
    }
}
