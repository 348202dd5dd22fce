//! Derives the route of one cluster. Ports, certificates and rules come from this node's record. Leaders and standbys come from the newest
//! directory, which is a peer's while this node misses the controller.

use crate::host::config::dialled_locally;
use crate::host::files::Layout;
use pgstead_api::servers::authority;
use pgstead_types::network::directory::{Directory, DirectoryCluster, IssuedDirectory};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::routes::changes::RouteSet;
use pgstead_types::routes::network::RouteNetwork;
use pgstead_types::routes::sessions::RouteSessions;
use pgstead_types::routes::{ClusterRoute, Endpoint, GatewaySigner, RouteAccess};
use pgstead_types::{MemberId, NodeId, Secret};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

/// The version of the routing table's format; see `Routes`.
const VERSION: u32 = 1;

/// The host for which routes are made.
#[derive(Clone)]
pub(super) struct Here {
    pub node: NodeId,
    pub host: String,
    /// The setting from `node.toml`.
    pub listen: Option<IpAddr>,
    pub dns_listen: Option<SocketAddr>,
    pub signer: GatewaySigner,
    pub layout: Layout,
}

impl Here {
    fn listen_host(&self) -> String {
        self.listen.map_or_else(|| self.host.to_string(), |address| address.to_string())
    }

    /// Empty for a cluster without own ports.
    fn listen_address(&self, port: u16) -> String {
        if port == 0 { String::new() } else { authority(&self.listen_host(), port) }
    }
}

/// The routes of an edge, without the lines. It has no cluster's keys, and so only the directory.
pub(super) fn of_edge(newest: &IssuedDirectory, here: &Here) -> RouteSet {
    RouteSet {
        version: VERSION,
        revision: newest.version.revision,
        recovery: newest.version.recovery,
        directory_revision: newest.version.revision,
        signer: Some(here.signer.clone()),
        network: RouteNetwork {
            here: here.node,
            listen_host: here.listen_host(),
            dns_listen: here.dns_listen,
            directory: newest.directory.clone(),
            ..RouteNetwork::default()
        },
        ..RouteSet::default()
    }
}

/// The cluster as the directory lists it. If a newer directory lacks the cluster, or a rollback has given its name and ports to another
/// one, it has no leader and no standbys: this node lacks the keys and rules of the successor.
fn listed(cluster: &ClusterRecord, directory: &Directory) -> DirectoryCluster {
    let is_same = |listed: &&DirectoryCluster| {
        let ports = (listed.read_write_port, listed.read_only_port);
        listed.name == cluster.spec.name && ports == (cluster.ports.read_write, cluster.ports.read_only)
    };
    let missing = || DirectoryCluster { epoch: cluster.epoch, ..DirectoryCluster::default() };
    directory.clusters.get(&cluster.id).filter(is_same).cloned().unwrap_or_else(missing)
}

pub(super) fn route(
    record: &Record,
    cluster: &ClusterRecord,
    directory: &Directory,
    here: &Here,
    (certificate_pem, key_pem): (String, Secret),
) -> ClusterRoute {
    let listed = listed(cluster, directory);
    let endpoint = |member: MemberId| {
        let (node, at) = directory.node_of(&listed, member).filter(|(node, _)| !record.is_locked_out(*node))?;
        let local_address = here.listen.filter(|_| node == here.node).map(dialled_locally);
        Some(Endpoint { member, host: at.host.clone(), port: listed.postgres_port, local_address })
    };
    // Without a leader, the gateway holds new clients. The link's fence would refuse them.
    let is_in_cutover = record.links.values().any(|link| link.cluster_in_cutover() == Some(cluster.id));
    let secrets = &cluster.secrets;
    let names = cluster.names_of_own_certificate(record);
    ClusterRoute {
        cluster: cluster.id,
        name: cluster.spec.name.clone(),
        epoch: listed.epoch,
        read_write: here.listen_address(cluster.ports.read_write),
        read_only: here.listen_address(cluster.ports.read_only),
        leader: listed.leader.filter(|_| !is_in_cutover).and_then(endpoint),
        replicas: listed.replicas.iter().copied().filter_map(endpoint).collect(),
        closed: listed.closed.clone(),
        certificate_pem,
        key_pem,
        ca_pem: secrets.authorities().bundle(),
        access: RouteAccess {
            stage: secrets.trust.stage,
            clients: cluster.spec.clients.clone(),
            own_certificate: secrets.trust.certificate.clone().filter(|_| !names.is_empty()),
            names,
            denied: record.trust.lock_outs.denied_addresses(),
            followers: super::follower_routes::of(record, cluster, &listed, endpoint),
            takes_no_writes: super::follower_routes::why_no_writes(cluster, &listed),
        },
        sessions: sessions(cluster, &listed, directory, here),
    }
}

fn sessions(cluster: &ClusterRecord, listed: &DirectoryCluster, directory: &Directory, here: &Here) -> RouteSessions {
    let region = |node: &NodeId| directory.nodes.get(node).map(|node| &node.region);
    let near = listed.members.iter().filter(|(_, node)| region(node) == region(&here.node));
    RouteSessions {
        spec: cluster.gateway_in_force(),
        roles: cluster.spec.role_limits(),
        continuity: listed.continuity,
        change: listed.change.clone(),
        sleeps: listed.sleeps,
        timeline: listed.timeline,
        near: near.map(|(member, _)| *member).collect(),
        local_socket: local_socket(cluster, here),
    }
}

/// The Unix socket of this node's member, if the rules for clients let pools use it. The gateway uses TLS while the member refuses it.
fn local_socket(cluster: &ClusterRecord, here: &Here) -> Option<(MemberId, PathBuf)> {
    let member =
        cluster.member_on(here.node).filter(|_| cluster.spec.clients.allows_socket() && !cluster.spec.is_in_vm())?;
    let name = format!(".s.PGSQL.{}", cluster.ports.postgres);
    Some((member.id, here.layout.run().join(member.id.short()).join(name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_api::fake::{APP, node, record};
    use pgstead_types::Epoch;

    /// The route of the sample cluster on node 1, if a peer's directory differs from the record by `change`.
    fn route_with(change: impl FnOnce(&mut Directory)) -> ClusterRoute {
        let (record, layout) = (record(), Layout::new(std::path::Path::new("/data")));
        let signer = GatewaySigner { certificate_pem: String::new(), key_pem: Secret::new("") };
        let here = Here { node: node(1), host: "db1".into(), listen: None, dns_listen: None, signer, layout };
        let mut directory = record.directory();
        change(&mut directory);
        route(&record, &record.clusters[&APP], &directory, &here, Default::default())
    }

    #[test]
    fn a_newer_directory_gives_the_leader_and_the_record_gives_the_keys() {
        let before = route_with(|_| {});
        let after = route_with(|directory| {
            let app = directory.clusters.get_mut(&APP).unwrap();
            (app.leader, app.epoch) = (app.members.keys().copied().find(|id| Some(*id) != app.leader), Epoch(77));
        });
        assert!(before.leader.is_some() && after.leader.is_some() && after.leader != before.leader);
        assert_eq!(after, ClusterRoute { leader: after.leader.clone(), epoch: Epoch(77), ..before });
    }

    #[test]
    fn a_cluster_that_a_newer_directory_lacks_or_has_replaced_gets_no_member() {
        let lacking = route_with(|directory| directory.clusters.clear());
        let replaced = route_with(|directory| directory.clusters.get_mut(&APP).unwrap().read_write_port += 3);
        for route in [lacking, replaced] {
            assert_eq!((route.leader, route.replicas, route.sessions.continuity), (None, Vec::new(), None));
        }
    }
}
