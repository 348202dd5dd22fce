//! A deployment for the tests of DNS.

use pgstead_types::network::directory::{DirectoryCluster, DirectoryNode};
use pgstead_types::routes::network::RouteNetwork;
use pgstead_types::{ClusterId, Epoch, MemberId, NodeId};

pub const DOMAIN: &str = "pg.internal";
pub const APP: ClusterId = ClusterId::from_u128(1);

pub fn node(number: u128) -> NodeId {
    NodeId::from_u128(number)
}

/// The nodes a1, a2, b3 and c4, and the edge x5, at 10.0.0.1 to 10.0.0.5. The regions lie on a line in that order.
/// The cluster `app` has its leader on a1, and standbys on b3 and c4.
pub fn network() -> RouteNetwork {
    let mut network = RouteNetwork { here: node(1), ..RouteNetwork::default() };
    network.directory.settings.domain = Some(DOMAIN.into());
    for (number, region) in (1..).zip(["a", "a", "b", "c", "x"]) {
        let (name, host) = (format!("{region}{number}"), format!("10.0.0.{number}"));
        let listed = DirectoryNode { name, host, region: region.into(), is_edge: region == "x", ..Default::default() };
        network.directory.nodes.insert(node(number), listed);
    }
    let places = [("a", 0u32), ("b", 30_000), ("c", 80_000), ("x", 90_000)];
    for (from, start) in places {
        let row = places.iter().map(|(to, end)| (to.to_string(), end.abs_diff(start))).collect();
        network.lines.region_round_trips_us.insert(from.into(), row);
    }
    let member = MemberId::from_u128;
    let app = DirectoryCluster {
        name: "app".into(),
        epoch: Epoch(7),
        read_write_port: 6400,
        read_only_port: 6401,
        postgres_port: 6402,
        members: [1, 3, 4].map(|number| (member(number), node(number))).into(),
        leader: Some(member(1)),
        last_leader: Some(member(1)),
        replicas: [member(3), member(4)].into(),
        ..Default::default()
    };
    network.directory.clusters.insert(APP, app);
    network
}
