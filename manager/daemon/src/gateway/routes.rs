//! Derives the gateway's routing table from the record: each cluster's ports, published leader, readable standbys and certificate.

use super::leaves::Leaves;
use crate::host::config::dialled_locally;
use crate::host::files::Layout;
use pgstead_api::servers::authority;
use pgstead_types::MemberId;
use pgstead_types::record::{ClusterRecord, Leadership, Lifecycle, MemberRecord, NodeRecord, Record};
use pgstead_types::routes::network::RouteNetwork;
use pgstead_types::routes::sessions::RouteSessions;
use pgstead_types::routes::{ClusterRoute, Endpoint, GatewaySigner, RouteAccess, Routes};
use std::net::IpAddr;
use std::path::PathBuf;

/// The version of the routing table's format; see `Routes`.
const VERSION: u32 = 1;

/// The routes for the gateway on the node `here`. `listen` is that node's setting from `node.toml`.
pub(super) fn routes(
    record: &Record,
    here: &NodeRecord,
    listen: Option<IpAddr>,
    leaves: &Leaves,
    signer: &GatewaySigner,
    layout: &Layout,
) -> Routes {
    let clusters = record.clusters.values().filter(|cluster| !cluster.lifecycle.is_deleting());
    Routes {
        version: VERSION,
        revision: record.revision,
        clusters: clusters.map(|cluster| route(record, cluster, here, listen, leaves, layout)).collect(),
        // The gateway repeats the serial as proof that it has loaded the record's certificates.
        trust_serial: if leaves.are_current() { record.trust.serial } else { 0 },
        signer: record.trust.node_keys.contains_key(&here.id).then(|| signer.clone()),
        network: RouteNetwork {
            here: here.id,
            listen_host: listen.map_or_else(|| here.host.clone(), |address| address.to_string()),
            directory: record.directory(),
            lines: Default::default(),
            dns_listen: None,
        },
    }
}

fn route(
    record: &Record,
    cluster: &ClusterRecord,
    here: &NodeRecord,
    listen: Option<IpAddr>,
    leaves: &Leaves,
    layout: &Layout,
) -> ClusterRoute {
    let listen_host = listen.map_or_else(|| here.host.clone(), |address| address.to_string());
    let endpoint = |member: &MemberRecord| {
        let host = record.nodes.get(&member.node).filter(|node| !record.is_locked_out(node.id))?.host.clone();
        let local_address = listen.filter(|_| member.node == here.id).map(dialled_locally);
        Some(Endpoint { member: member.id, host, port: cluster.ports.postgres, local_address })
    };
    let leader = published(cluster).and_then(endpoint);
    let readable = cluster.readable_standbys();
    let readable = cluster.members.values().filter(|member| takes_clients(cluster) && readable.contains(&member.id));
    let replicas = readable.filter_map(endpoint).collect();
    let secrets = &cluster.secrets;
    let shared = (&secrets.server_cert_pem, &secrets.server_key_pem);
    let (certificate_pem, key_pem) = leaves.of(cluster.id).map_or(shared, |leaf| (&leaf.cert_pem, &leaf.key_pem));
    let names = cluster.names_of_own_certificate(record);
    ClusterRoute {
        cluster: cluster.id,
        name: cluster.spec.name.clone(),
        epoch: cluster.epoch,
        read_write: authority(&listen_host, cluster.ports.read_write),
        read_only: authority(&listen_host, cluster.ports.read_only),
        leader,
        replicas,
        closed: cluster.deleted().map(|deleted| {
            let (until, name) = (deleted.until, &cluster.spec.name);
            format!("is deleted, and kept until {until}; `pgstead cluster undelete {name}` brings it back")
        }),
        certificate_pem: certificate_pem.clone(),
        key_pem: key_pem.clone(),
        ca_pem: secrets.authorities().bundle(),
        access: RouteAccess {
            stage: secrets.trust.stage,
            clients: cluster.spec.clients.clone(),
            own_certificate: secrets.trust.certificate.clone().filter(|_| !names.is_empty()),
            names,
            denied: record.trust.lock_outs.denied_addresses(),
        },
        sessions: sessions(record, cluster, here, layout),
    }
}

fn sessions(record: &Record, cluster: &ClusterRecord, here: &NodeRecord, layout: &Layout) -> RouteSessions {
    let is_near =
        |member: &&MemberRecord| record.nodes.get(&member.node).is_some_and(|node| node.region == here.region);
    RouteSessions {
        spec: cluster.spec.gateway.clone(),
        roles: cluster.spec.role_limits(),
        continuity: cluster.sessions.as_ref().map(|sessions| sessions.continuity),
        change: cluster.planned_change().filter(|_| takes_clients(cluster)),
        timeline: cluster.config().map(|config| config.timeline),
        near: cluster.members.values().filter(is_near).map(|member| member.id).collect(),
        local_socket: local_socket(cluster, here, layout),
    }
}

/// The Unix socket of this node's member, if the rules for clients let pools use it. The gateway uses TLS while the member refuses it.
fn local_socket(cluster: &ClusterRecord, here: &NodeRecord, layout: &Layout) -> Option<(MemberId, PathBuf)> {
    let member = cluster.member_on(here.id).filter(|_| cluster.spec.clients.allows_socket())?;
    let name = format!(".s.PGSQL.{}", cluster.ports.postgres);
    Some((member.id, layout.run().join(member.id.short()).join(name)))
}

/// Whether the cluster accepts clients: it is neither deleted nor kept aside by a rollback.
fn takes_clients(cluster: &ClusterRecord) -> bool {
    cluster.lifecycle == Lifecycle::Active && cluster.aside.is_none()
}

/// The leader to which gateways may route clients. Its epoch must be confirmed, and no switchover may be draining its clients.
fn published(cluster: &ClusterRecord) -> Option<&MemberRecord> {
    let Leadership::Confirmed { leader } = cluster.leadership else { return None };
    let draining =
        cluster.switchover.as_ref().is_some_and(|switchover| switchover.draining && switchover.from == leader);
    cluster.members.get(&leader).filter(|_| !draining && takes_clients(cluster))
}
