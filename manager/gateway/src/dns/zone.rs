//! Chooses the nodes that a name stands for. The choice never depends on the answering node, because resolvers ask any server.

use pgstead_types::NodeId;
use pgstead_types::network::directory::{DirectoryCluster, DirectoryNode};
use pgstead_types::network::names::{ClusterName, Meaning};
use pgstead_types::routes::network::RouteNetwork;
use std::time::Duration;

/// The labels that precede a name in an SRV query (RFC 2782).
const SERVICE: &str = "_postgresql._tcp.";
const PROTOCOL: &str = "_tcp.";

pub enum Found<'a> {
    Unknown,
    /// The name has no records, but names below it have. NXDOMAIN would hide those (RFC 8020).
    Parent,
    Name(Target<'a>),
    /// `_postgresql._tcp.` before a name.
    Service(Target<'a>),
}

pub struct Target<'a> {
    pub cluster: &'a DirectoryCluster,
    /// Empty for `leader.` during a change of leader, and for `replicas.` without a standby.
    pub nodes: Vec<&'a DirectoryNode>,
    pub port: u16,
}

type Listed<'a> = (&'a NodeId, &'a DirectoryNode);

/// `name` is in lower case, and below `domain`.
pub fn find<'a>(network: &'a RouteNetwork, domain: &str, name: &str) -> Found<'a> {
    let target = |name: &str| calc_target(network, &ClusterName::parse(name, domain)?);
    let found = match (name.strip_prefix(SERVICE), name.strip_prefix(PROTOCOL)) {
        (Some(rest), _) => target(rest).map(Found::Service),
        (None, Some(rest)) => target(rest).map(|_| Found::Parent),
        (None, None) => target(name).map(Found::Name),
    };
    found.unwrap_or(Found::Unknown)
}

fn calc_target<'a>(network: &'a RouteNetwork, name: &ClusterName) -> Option<Target<'a>> {
    let directory = &network.directory;
    let (_, cluster) = directory.cluster_named(&name.cluster)?;
    // Connection strings choose the same port for these names.
    let or_shared = |own: u16| directory.settings.shared_port.filter(|_| cluster.on_shared_port).unwrap_or(own);
    let (nodes, port) = match &name.meaning {
        Meaning::ReadWrite { region } => {
            (gateways(network, cluster, region.as_deref())?, or_shared(cluster.read_write_port))
        }
        Meaning::ReadOnly { region } => {
            (gateways(network, cluster, region.as_deref())?, or_shared(cluster.read_only_port))
        }
        // Never `last_leader`: that member may be a standby by now.
        Meaning::Leader => {
            let leader = cluster.leader.and_then(|leader| directory.node_of(cluster, leader));
            (leader.into_iter().map(|(_, node)| node).collect(), cluster.postgres_port)
        }
        Meaning::Replicas => {
            let all: Vec<_> =
                cluster.replicas.iter().filter_map(|member| directory.node_of(cluster, *member)).collect();
            let healthy = prefer(all, |(id, _)| !network.lines.unhealthy_gateways.contains(id));
            (healthy.into_iter().map(|(_, node)| node).collect(), cluster.postgres_port)
        }
    };
    Some(Target { cluster, nodes, port })
}

/// The healthy gateways of `region`, by default the leader's, or else of the nearest region that has one. `None` for an unknown region.
fn gateways<'a>(
    network: &'a RouteNetwork,
    cluster: &DirectoryCluster,
    region: Option<&str>,
) -> Option<Vec<&'a DirectoryNode>> {
    let directory = &network.directory;
    if region.is_some_and(|region| directory.nodes.values().all(|node| node.region != region)) {
        return None;
    }
    // Few hosts ping a worker, so the directory stands for its health: it counts while its member leads or serves readers.
    let active = cluster.last_leader.iter().chain(&cluster.replicas).filter_map(|member| cluster.members.get(member));
    let active: Vec<&NodeId> = active.collect();
    let may_be_named = |(id, node): &Listed<'_>| match node.is_edge {
        true => cluster.on_edges,
        false => !directory.has_workers() || directory.keepers.present.contains(*id) || active.contains(id),
    };
    let all: Vec<Listed<'a>> = directory.nodes.iter().filter(may_be_named).collect();
    let is_healthy = |(id, _): &Listed<'_>| !network.lines.unhealthy_gateways.contains(*id);
    // If no gateway seems healthy, the measurements are more likely wrong than all gateways are down.
    if !all.iter().any(is_healthy) {
        return Some(all.into_iter().map(|(_, node)| node).collect());
    }
    let can_be_dialled =
        |(id, node): &Listed<'_>| !directory.settings.is_behind_nat(**id) || Some(node.region.as_str()) == region;
    let healthy = prefer(all.into_iter().filter(is_healthy).collect(), can_be_dialled);
    let healthy: Vec<_> = healthy.into_iter().map(|(_, node)| node).collect();
    let mut chosen: Vec<&DirectoryNode> = prefer(healthy, |node: &&DirectoryNode| !node.is_draining);
    let leader_region = directory.leader_region(cluster);
    if let Some(wanted) = region.or(leader_region) {
        let rank = |other: &&str| {
            let distance = network.lines.between_regions(wanted, other).unwrap_or(Duration::MAX);
            (*other != wanted, distance, Some(*other) != leader_region, other.to_string())
        };
        let nearest = chosen.iter().copied().map(|node| node.region.as_str()).min_by_key(rank);
        chosen.retain(|node| Some(node.region.as_str()) == nearest);
    }
    if directory.has_workers() {
        // Otherwise the few keepers would carry most clients of all clusters.
        chosen = prefer(chosen, |node| node.is_edge || active.iter().any(|id| directory.nodes.get(id) == Some(*node)));
    }
    Some(chosen)
}

/// The good items, or all items if none is good.
fn prefer<T>(mut all: Vec<T>, is_good: impl Fn(&T) -> bool) -> Vec<T> {
    if all.iter().any(&is_good) {
        all.retain(is_good);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::super::testing::{APP, DOMAIN, network, node};
    use super::*;
    use proptest::prelude::*;

    /// The names of the nodes, or `None` for an unknown name.
    fn named(network: &RouteNetwork, name: &str) -> Option<String> {
        match find(network, DOMAIN, &format!("{name}.{DOMAIN}")) {
            Found::Name(target) => {
                Some(target.nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(" "))
            }
            _ => None,
        }
    }

    fn without(unhealthy: &[u128]) -> RouteNetwork {
        let mut network = network();
        network.lines.unhealthy_gateways = unhealthy.iter().copied().map(node).collect();
        network
    }

    #[test]
    fn each_name_has_its_nodes() {
        for (name, nodes) in [
            ("app", "a1 a2"),
            ("ro.app", "a1 a2"),
            ("c.app", "c4"),
            ("b.ro.app", "b3"),
            ("leader.app", "a1"),
            ("replicas.app", "b3 c4"),
        ] {
            assert_eq!(named(&network(), name).as_deref(), Some(nodes), "{name}");
        }
        for unknown in ["shop", "z.app", "z.ro.app", "a.leader.app", "a.shop"] {
            assert_eq!(named(&network(), unknown), None, "{unknown}");
        }
    }

    #[test]
    fn a_region_without_a_healthy_gateway_gets_the_nearest_one_and_then_all() {
        assert_eq!(named(&without(&[1]), "app").unwrap(), "a2");
        assert_eq!(named(&without(&[1, 2]), "app").unwrap(), "b3");
        assert_eq!(named(&without(&[4]), "c.app").unwrap(), "b3");
        assert_eq!(named(&without(&[4]), "replicas.app").unwrap(), "b3");
        assert_eq!(named(&without(&[1, 2, 3, 4]), "c.app").unwrap(), "a1 a2 b3 c4");
        let mut unmeasured = without(&[4]);
        unmeasured.lines.region_round_trips_us.clear();
        assert_eq!(named(&unmeasured, "c.app").unwrap(), "a1 a2", "the leader's region");
    }

    #[test]
    fn a_draining_node_is_named_only_as_the_last_healthy_one() {
        let mut network = without(&[3, 4]);
        network.directory.nodes.get_mut(&node(1)).unwrap().is_draining = true;
        assert_eq!(named(&network, "app").unwrap(), "a2");
        network.lines.unhealthy_gateways.insert(node(2));
        assert_eq!(named(&network, "app").unwrap(), "a1");
    }

    #[test]
    fn a_node_behind_nat_is_named_only_for_its_own_region() {
        let mut network = without(&[4]);
        let hidden = serde_json::json!({ "number": 1, "has_changed_over": true,
            "offer": { "public_key": "", "address": "10.0.0.1", "endpoint": null } });
        let mesh = serde_json::json!({ "network": "10.77.0.0", "mtu": 1280, "is_on": true,
            "nodes": { node(1).to_string(): hidden, node(3).to_string(): hidden } });
        network.directory.settings.mesh = serde_json::from_value(mesh).unwrap();
        let answers = ["app", "a.app", "b.app", "c.app"].map(|name| named(&network, name).unwrap());
        assert_eq!(answers, ["a2", "a1 a2", "b3", "a2"]);
    }

    #[test]
    fn the_names_of_gateways_have_the_shared_port_once_the_cluster_allows_it() {
        let ports = |network: &RouteNetwork| {
            ["app", "b.ro.app", "leader.app"].map(|name| match find(network, DOMAIN, &format!("{name}.{DOMAIN}")) {
                Found::Name(target) => target.port,
                _ => 0,
            })
        };
        let mut network = network();
        network.directory.settings.shared_port = Some(5432);
        assert_eq!(ports(&network), [6400, 6401, 6402]);
        network.directory.clusters.get_mut(&APP).unwrap().on_shared_port = true;
        assert_eq!(ports(&network), [5432, 5432, 6402]);
    }

    #[test]
    fn an_edge_is_named_only_with_consent() {
        let mut network = network();
        assert_eq!(named(&network, "x.app").unwrap(), "c4");
        network.directory.clusters.get_mut(&APP).unwrap().on_edges = true;
        assert_eq!(named(&network, "x.app").unwrap(), "x5");
    }

    #[test]
    fn during_a_change_of_leader_the_gateways_stay_and_no_member_is_called_leader() {
        let mut network = network();
        network.directory.clusters.get_mut(&APP).unwrap().leader = None;
        assert_eq!(named(&network, "app").unwrap(), "a1 a2");
        assert_eq!(named(&network, "leader.app").unwrap(), "");
        network.directory.clusters.get_mut(&APP).unwrap().last_leader = None;
        assert_eq!(named(&network, "app").unwrap(), "a1 a2 b3 c4");
    }

    proptest! {
        #[test]
        fn every_node_names_the_same_gateways_and_at_least_one(
            unhealthy in prop::collection::vec(1..=5u128, 0..8),
            here in 1..=5u128,
            name in prop::sample::select(vec!["app", "a.app", "b.ro.app", "c.app", "x.app"]),
        ) {
            let answer = named(&without(&unhealthy), name).unwrap();
            prop_assert!(!answer.is_empty() && !answer.contains('x'));
            let elsewhere = RouteNetwork { here: node(here), ..without(&unhealthy) };
            prop_assert_eq!(named(&elsewhere, name).unwrap(), answer);
        }
    }
}
