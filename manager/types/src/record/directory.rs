//! Derives the directory from the record.

use super::{ClusterRecord, Leadership, Lifecycle, NodeRecord, NodeService, Record};
use crate::ids::{ClusterId, MemberId, NodeId, RecoveryId};
use crate::network::directory::{
    Directory, DirectoryCluster, DirectoryKeepers, DirectoryNode, DirectoryVersion, IssuedDirectory,
};
use crate::network::edges::EdgeRecord;
use std::collections::BTreeSet;

impl Record {
    /// Reads all clusters. A task that follows the record uses [`Self::directory_after`].
    pub fn directory(&self) -> Directory {
        self.directory_after(&Self::default(), &Directory::default())
    }

    /// The directory with all hosts, and with only the given clusters.
    pub fn directory_of(&self, clusters: &[&ClusterRecord]) -> Directory {
        let entries = clusters.iter().filter_map(|cluster| Some((cluster.id, self.directory_entry(cluster)?)));
        Directory { clusters: entries.collect(), ..self.hosts_after(&Self::default(), &Directory::default()) }
    }

    /// Derives only the entries that may differ from `before`, which is the directory of `old`.
    pub fn directory_after(&self, old: &Self, before: &Directory) -> Directory {
        let mut next = self.hosts_after(old, before);
        if let Some(listed) = &self.listed {
            return Directory { clusters: listed.clone(), ..next };
        }
        let mut changed: BTreeSet<_> = self.clusters.changed_since(&old.clusters).collect();
        changed.extend(old.listed.iter().flat_map(|listed| listed.keys()));
        for node in self.nodes.changed_since(&old.nodes).filter(|node| old.nodes.contains_key(node)) {
            changed.extend(self.clusters_on(node).map(|(cluster, _)| cluster.id));
        }
        for id in changed {
            next.clusters.ensure(id, self.clusters.get(&id).and_then(|cluster| self.directory_entry(cluster)));
        }
        next
    }

    /// Brings everything but the clusters up to date.
    fn hosts_after(&self, old: &Self, before: &Directory) -> Directory {
        let keepers = DirectoryKeepers { present: self.keepers.chosen.clone(), former: self.keepers.former.clone() };
        let mut next = Directory { settings: self.network.clone(), keepers, ..before.clone() };
        let mut changed: BTreeSet<NodeId> = self.nodes.changed_since(&old.nodes).collect();
        if (self.trust.serial, self.removed_nodes.len()) != (old.trust.serial, old.removed_nodes.len()) {
            changed.extend(self.nodes.keys());
        }
        if self.maintenance != old.maintenance {
            changed.extend(self.nodes.keys());
        }
        if self.network.edges != old.network.edges {
            changed.extend(self.network.edges.keys().chain(old.network.edges.keys()));
        }
        for id in changed {
            let node = self.nodes.get(&id).filter(|_| !self.removed_nodes.contains(&id));
            let edge = self.network.edges.get(&id).map(directory_edge);
            next.nodes.ensure(id, edge.or(node.map(|node| self.directory_node(node))));
        }
        next
    }

    /// The cluster's entry in the directory. It depends only on the cluster and on the nodes of its members.
    pub fn directory_entry(&self, cluster: &ClusterRecord) -> Option<DirectoryCluster> {
        (!cluster.lifecycle.is_deleting()).then(|| directory_cluster(cluster, self.readers(cluster)))
    }

    /// Whether a restore may be reading the backups of `source` in this repository. A worker knows no repository of a foreign cluster.
    pub fn is_restored_from(&self, source: ClusterId, repository: &str) -> bool {
        let mut restores = self.clusters.values().filter_map(ClusterRecord::restoring);
        let mut listed = self.listed.iter().flat_map(|listed| listed.values());
        restores.any(|from| from.cluster == source && from.repository == repository)
            || listed.any(|cluster| cluster.restores_from == Some(source))
    }

    /// Whether the cluster has members in more than one region.
    pub fn spans_regions(&self, cluster: &ClusterRecord) -> bool {
        let nodes = cluster.members.values().filter_map(|member| self.nodes.get(&member.node));
        nodes.map(|node| &node.region).collect::<BTreeSet<_>>().len() > 1
    }

    /// The standbys that serve the read-only port. Across regions, these include the ones that stay outside the sync set by design.
    fn readers(&self, cluster: &ClusterRecord) -> BTreeSet<MemberId> {
        let (following, mut readers) = (cluster.following_standbys(), cluster.readable_standbys());
        let spans_regions = self.spans_regions(cluster);
        let leader = cluster.configs.last().map(|config| config.leader.member);
        let mut outside =
            leader.map(|leader| cluster.neighbours(leader, |node| self.place_of(node))).unwrap_or_default();
        outside.extend(cluster.upstreams.keys().map(|cascaded| cascaded.member));
        readers.retain(|member| following.contains(member) || (spans_regions && outside.contains(member)));
        readers
    }

    /// `recovery` is the recovery that the Raft group of the node `by` came from.
    pub fn issue_directory(&self, recovery: Option<RecoveryId>, by: NodeId) -> IssuedDirectory {
        let version = DirectoryVersion { recovery, revision: self.revision };
        IssuedDirectory { version, by, directory: self.directory() }
    }

    fn directory_node(&self, node: &NodeRecord) -> DirectoryNode {
        DirectoryNode {
            name: node.name.clone(),
            host: node.host.clone(),
            client_address: node.client_address,
            port: node.port,
            region: node.region.clone(),
            is_edge: false,
            is_draining: node.service == NodeService::Draining,
            is_away: self.maintenance.is_away(node.id),
            root_pem: self.trust.node_keys.get(&node.id).map(|key| key.root_pem.clone()),
        }
    }
}

fn directory_edge(edge: &EdgeRecord) -> DirectoryNode {
    DirectoryNode {
        name: edge.name.clone(),
        host: edge.host.clone(),
        client_address: None,
        port: edge.port,
        region: edge.region.clone(),
        is_edge: true,
        is_draining: false,
        is_away: false,
        root_pem: Some(edge.root_pem.clone()),
    }
}

fn directory_cluster(cluster: &ClusterRecord, readers: BTreeSet<MemberId>) -> DirectoryCluster {
    // A cluster takes no clients while it is deleted, or kept aside by a rollback.
    let takes_clients = cluster.lifecycle == Lifecycle::Active && !cluster.refuses_readers();
    DirectoryCluster {
        name: cluster.spec.name.clone(),
        epoch: cluster.epoch,
        postgres_port: cluster.ports.postgres,
        read_write_port: cluster.ports.read_write,
        read_only_port: cluster.ports.read_only,
        members: cluster.members.values().map(|member| (member.id, member.node)).collect(),
        former_nodes: cluster.secrets.trust.former_nodes.clone(),
        leader: published(cluster).filter(|_| takes_clients),
        last_leader: cluster.configs.last().map(|config| config.leader.member),
        replicas: if takes_clients { readers } else { BTreeSet::new() },
        // During an undo, clients wait for the cluster that takes the ports over.
        closed: cluster.deleted().filter(|_| !cluster.is_kept_by_upgrade()).map(|deleted| {
            let (until, name) = (deleted.until, &cluster.spec.name);
            format!("is deleted, and kept until {until}; `pgstead cluster undelete {name}` brings it back")
        }),
        is_aside: cluster.aside.is_some(),
        sleeps: takes_clients && cluster.sleeps(),
        restores_from: cluster.restoring().map(|from| from.cluster),
        continuity: cluster.sessions.as_ref().map(|sessions| sessions.continuity),
        change: cluster.planned_change().filter(|_| takes_clients),
        timeline: cluster.config().map(|config| config.timeline),
        // A rollback's replacement has the same names, and must not get their clients before it has taken over.
        names: if cluster.takes_place.is_some() { Vec::new() } else { cluster.spec.tls.names.clone() },
        on_shared_port: cluster.spec.gateway.shared_port,
        on_edges: cluster.spec.gateway.edges,
    }
}

/// The leader to which gateways may route clients. Its epoch must be confirmed, and no switchover may be draining its clients.
fn published(cluster: &ClusterRecord) -> Option<MemberId> {
    let Leadership::Confirmed { leader } = cluster.leadership else { return None };
    let draining =
        cluster.switchover.as_ref().is_some_and(|switchover| switchover.draining && switchover.from == leader);
    (!draining && cluster.sleep.stage != Some(crate::sleep::SleepStage::Stopping)).then_some(leader)
}
