//! The names that a cluster's server certificates need for the network features. Without them, `sslmode=verify-full` fails.

use super::directory::Directory;
use super::settings::NetworkSettings;
use crate::ids::ClusterId;
use std::collections::BTreeSet;

impl Directory {
    /// Whether certificates name all hosts that a cluster's clients dial. Only then may a gateway pass its client to another node's gateway.
    pub fn certifies_all_hosts(&self) -> bool {
        let mut regions = self.nodes.values().map(|node| &node.region);
        let first = regions.next();
        self.has_workers() || regions.any(|region| Some(region) != first) || !self.settings.is_unused()
    }

    /// The hosts and names that a client may have dialled before its TLS handshake reaches a gateway of this cluster.
    /// The gateway's own host and the spec's `[tls] names` come in addition.
    pub fn gateway_names(&self, cluster: ClusterId) -> BTreeSet<String> {
        let Some(cluster) = self.clusters.get(&cluster).filter(|_| self.certifies_all_hosts()) else {
            return BTreeSet::new();
        };
        let hosts: Vec<_> = if self.has_workers() {
            // A worker that joins changes no certificate.
            let of_all = self.keepers.present.iter().chain(&self.keepers.former).chain(self.settings.edges.keys());
            let dialled = of_all.chain(cluster.members.values()).chain(&cluster.former_nodes);
            dialled.filter_map(|id| self.nodes.get(id)).collect()
        } else {
            self.nodes.values().collect()
        };
        let hosts = hosts.into_iter().filter(|node| !node.is_edge || cluster.on_edges);
        let mut names: BTreeSet<String> = hosts.clone().map(|node| node.host.clone()).collect();
        names.extend(hosts.filter_map(|node| Some(node.client_address?.to_string())));
        for shared in self.settings.addresses.values() {
            names.insert(shared.address.to_string());
            names.extend(shared.names.iter().cloned());
        }
        if let Some(domain) = &self.settings.domain {
            // Wildcards stand for the regions, so a new region needs no new certificate.
            names.extend(["", "*.", "*.ro."].map(|before| format!("{before}{}.{domain}", cluster.name)));
        }
        names
    }
}

impl NetworkSettings {
    /// The names under which clients dial the members of a cluster without a gateway.
    pub fn member_names(&self, cluster: &str) -> Vec<String> {
        let under = |domain| ["leader", "replicas"].map(|role| format!("{role}.{cluster}.{domain}"));
        self.domain.iter().flat_map(under).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::NodeId;
    use crate::network::addresses::{AddressKind, SharedAddress};
    use crate::network::directory::{DirectoryCluster, DirectoryNode};
    use crate::trust::server_name::is_covered;

    const APP: ClusterId = ClusterId::from_u128(1);

    /// Each host is named after its region, and `x` is an edge.
    fn directory(hosts: &[&str]) -> Directory {
        let node = |(number, host): (u128, &&str)| {
            let (region, is_edge) = (host[..1].to_string(), host.starts_with('x'));
            (NodeId::from_u128(number), DirectoryNode { host: host.to_string(), region, is_edge, ..Default::default() })
        };
        let clusters = [(APP, DirectoryCluster { name: "app".into(), ..Default::default() })].into();
        Directory { nodes: (1..).zip(hosts).map(node).collect(), clusters, ..Directory::default() }
    }

    fn names(directory: &Directory) -> Vec<String> {
        directory.gateway_names(APP).into_iter().collect()
    }

    #[test]
    fn one_region_without_network_features_adds_no_name() {
        assert!(names(&directory(&["a1", "a2"])).is_empty());
    }

    #[test]
    fn several_regions_add_every_node_and_an_edge_only_with_consent() {
        let mut directory = directory(&["a1", "b1", "x1"]);
        assert_eq!(names(&directory), ["a1", "b1"]);
        directory.clusters.get_mut(&APP).unwrap().on_edges = true;
        assert_eq!(names(&directory), ["a1", "b1", "x1"]);
    }

    #[test]
    fn shared_addresses_and_every_name_of_the_cluster_are_covered_but_no_other_cluster() {
        let mut directory = directory(&["a1"]);
        let address = "192.0.2.10".parse().unwrap();
        let shared = SharedAddress { address, kind: AddressKind::Anycast, names: vec!["db.example.com".into()] };
        directory.settings.addresses.insert("db".into(), shared);
        directory.settings.domain = Some("pg.internal".into());
        let certified = names(&directory);
        let under_domain = ["app", "ro.app", "eu.app", "eu.ro.app"].map(|name| format!("{name}.pg.internal"));
        let members = directory.settings.member_names("app");
        assert_eq!(members, ["leader.app.pg.internal", "replicas.app.pg.internal"]);
        for name in under_domain.iter().chain(&members).map(String::as_str).chain(["192.0.2.10", "db.example.com"]) {
            assert!(is_covered(&certified, name), "{name}");
        }
        assert!(!is_covered(&certified, "shop.pg.internal") && !is_covered(&certified, "eu.shop.pg.internal"));
    }
}
