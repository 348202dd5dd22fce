//! Lists where a cluster's Postgres may connect to: its members, its sources, its directory server, and the spec's `egress`. Pure.

use pgstead_types::links::Side;
use pgstead_types::record::{ClusterRecord, Record, Source};
use pgstead_types::spec::{Destination, DestinationHost};
use pgstead_types::{ClusterId, NodeId};
use std::collections::BTreeSet;

pub fn calc_destinations(record: &Record, cluster: &ClusterRecord) -> BTreeSet<Destination> {
    let (mut clusters, mut servers) = (vec![cluster.id], Vec::new());
    match cluster.source() {
        Some(Source::Cluster(id)) => clusters.push(*id),
        Some(Source::Server(server)) => servers.extend(&server.address.hosts),
        Some(Source::Repository(_)) | None => {}
    }
    clusters.extend(cluster.recovers().map(|asked| asked.into));
    for link in record.links_of(cluster.id) {
        clusters.extend(Side::BOTH.into_iter().filter_map(|side| link.cluster_on(side)));
        servers.extend(link.server().into_iter().flat_map(|server| &server.hosts));
    }
    let members = clusters.into_iter().flat_map(|id| members_of(record, id));
    let servers = servers.into_iter().map(|server| (server.host.as_str(), server.port));
    let ldap = cluster.spec.clients.ldap.as_ref().and_then(|ldap| ldap.server());
    let ldap = ldap.map(|server| (server.host.trim_matches(['[', ']']), server.port));
    let needed = members.chain(servers).chain(ldap);
    let needed =
        needed.filter_map(|(host, port)| Some(Destination { host: DestinationHost::parse(host)?, port: Some(port) }));
    // Until a change to the runtime process is complete, some members are still behind the filter, and the spec has no `egress`.
    let previous = cluster.unproven.as_ref().and_then(|unproven| unproven.environment.as_ref());
    let previous = previous.filter(|_| !cluster.spec.is_isolated()).into_iter().flat_map(|previous| &previous.egress);
    let allowed = cluster.spec.egress.iter().chain(previous).filter(|_| cluster.recovers().is_none());
    needed.chain(allowed.cloned()).collect()
}

/// A worker knows other workers' clusters only from the directory.
fn members_of(record: &Record, id: ClusterId) -> Vec<(&str, u16)> {
    let held = record.clusters.get(&id);
    let listed = || record.listed.as_ref()?.get(&id);
    let (nodes, port): (Vec<NodeId>, u16) = match (held, listed()) {
        (Some(cluster), _) => (cluster.members.values().map(|member| member.node).collect(), cluster.ports.postgres),
        (None, Some(entry)) => (entry.members.values().copied().collect(), entry.postgres_port),
        (None, None) => return Vec::new(),
    };
    nodes.iter().filter_map(|node| Some((record.nodes.get(node)?.host.as_str(), port))).collect()
}
