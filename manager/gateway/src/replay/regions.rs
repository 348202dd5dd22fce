//! Chooses the regions whose backends may get a request, in the order of preference. Pure.

use pgstead_types::network::replays::Replay;
use pgstead_types::routes::network::RouteNetwork;
use std::net::SocketAddr;
use std::time::Duration;

pub enum Destination {
    Nearest,
    Leader,
    /// As a backend has asked.
    Named {
        regions: Vec<String>,
        without: Option<SocketAddr>,
    },
}

/// The region of the newest leader of the replay's cluster.
pub fn of_leader<'a>(network: &'a RouteNetwork, replay: &Replay) -> Option<&'a str> {
    network.directory.leader_region(network.directory.cluster_named(&replay.cluster)?.1)
}

/// The backends by region. After the nearest region, or the leader's, come the others by their distance from it.
pub fn rank<'a>(
    network: &RouteNetwork,
    replay: &'a Replay,
    to: &Destination,
) -> Result<Vec<(&'a str, Vec<SocketAddr>)>, String> {
    let here = network.own_node().map_or("", |node| node.region.as_str());
    let around = |centre: &str| {
        let mut regions: Vec<&'a str> = replay.backends.keys().map(String::as_str).collect();
        regions.sort_by_key(|region| network.lines.between_regions(centre, region).unwrap_or(Duration::MAX));
        regions
    };
    let around_leader = || around(of_leader(network, replay).unwrap_or(here));
    let named = |name: &String| match (replay.backends.get_key_value(name), name.as_str()) {
        (Some((region, _)), _) => vec![region.as_str()],
        (None, "leader") => around_leader(),
        (None, "any") => around(here),
        (None, _) => Vec::new(),
    };
    let (regions, without) = match to {
        Destination::Nearest => (around(here), None),
        Destination::Leader => (around_leader(), None),
        Destination::Named { regions, without } => (regions.iter().flat_map(named).collect(), *without),
    };
    let mut groups: Vec<(&str, Vec<SocketAddr>)> = Vec::new();
    for region in regions {
        let backends: Vec<_> = replay.backends[region].iter().copied().filter(|one| Some(*one) != without).collect();
        if !backends.is_empty() && groups.iter().all(|(listed, _)| *listed != region) {
            groups.push((region, backends));
        }
    }
    match (groups.is_empty(), to) {
        (true, Destination::Named { regions, .. }) => Err(format!(
            "a backend asked for a replay in {}, which has no other backend; add one with `pgstead replay add`",
            regions.join(", ")
        )),
        _ => Ok(groups),
    }
}
