//! Chooses the gateways that a client may be passed to. It does no I/O.

use crate::connections::cuts::Cuts;
use crate::routing_table::Access;
use pgstead_types::network::directory::{DirectoryCluster, DirectoryNode};
use pgstead_types::routes::network::RouteNetwork;
use pgstead_types::{MemberId, NodeId};
use std::time::Duration;

/// A client waits for each failed attempt.
const ATTEMPTS_MAX: usize = 4;

/// The nodes of the members that may serve a session. One of them is enough.
pub type Goal = Vec<NodeId>;

pub fn calc_goal(cluster: &DirectoryCluster, access: Access) -> Goal {
    let standbys = cluster.replicas.iter().filter(|_| access == Access::ReadOnly);
    let node_of = |member: &MemberId| cluster.members.get(member).copied();
    cluster.leader.iter().chain(standbys).filter_map(node_of).collect()
}

/// The gateways that take tunnels.
pub fn other_gateways(network: &RouteNetwork) -> impl Iterator<Item = NodeId> {
    let takes = |node: &DirectoryNode| !node.is_edge && node.root_pem.is_some();
    network.directory.nodes.iter().filter(move |(id, node)| **id != network.here && takes(node)).map(|(id, _)| *id)
}

/// The round trip from a gateway to a node. `None` unless that gateway is known to reach it.
fn onward(network: &RouteNetwork, gateway: NodeId, node: NodeId) -> Option<Duration> {
    if gateway == node {
        return Some(Duration::ZERO);
    }
    Some(Duration::from_micros((*network.lines.peers.get(&gateway)?.reaches_us.get(&node)?).into()))
}

fn nearest(network: &RouteNetwork, gateway: NodeId, goal: &[NodeId]) -> Option<Duration> {
    goal.iter().filter_map(|node| onward(network, gateway, *node)).min()
}

/// The healthy gateways that reach all goals, by the sum of both round trips. A client that has not named its cluster yet has several goals.
pub fn rank_bypasses(network: &RouteNetwork, goals: &[Goal]) -> Vec<NodeId> {
    // A client checks the last gateway's certificate against the host that it has dialled.
    if !network.directory.certifies_all_hosts() {
        return Vec::new();
    }
    let total = |gateway: NodeId| {
        let onward: Option<Vec<Duration>> = goals.iter().map(|goal| nearest(network, gateway, goal)).collect();
        Some((network.round_trip(gateway)? + onward?.into_iter().max()?, gateway))
    };
    let is_healthy = |node: &NodeId| !network.lines.is_down(*node) && !network.lines.unhealthy_gateways.contains(node);
    let mut ranked: Vec<_> = other_gateways(network).filter(is_healthy).filter_map(total).collect();
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, gateway)| gateway).take(ATTEMPTS_MAX).collect()
}

/// The gateways for a node's client. The list is empty if the node should serve the client itself.
pub fn rank_detours(network: &RouteNetwork, cuts: &Cuts, mut goals: Vec<Goal>) -> Vec<NodeId> {
    // No gateway can help a cluster that has no leader now, or whose hosts have died.
    goals.retain(|goal| !goal.is_empty());
    let is_cut = |goal: &Goal| goal.iter().all(|node| cuts.avoids(network, *node));
    goals.retain(|goal| !is_cut(goal) || !rank_bypasses(network, std::slice::from_ref(goal)).is_empty());
    if goals.iter().any(is_cut) { rank_bypasses(network, &goals) } else { Vec::new() }
}

/// The gateways for an edge's client, best first. Doubtful ones come last, because the measurements may be old.
pub fn rank_for_edge(network: &RouteNetwork, cuts: &Cuts, goal: &[NodeId], access: Access) -> Vec<NodeId> {
    let rank = |gateway: NodeId| {
        let onward = nearest(network, gateway, goal);
        // A gateway chooses a standby near itself, so only the way to the gateway counts.
        let counted = onward.filter(|_| access == Access::ReadWrite).unwrap_or_default();
        let total = network.round_trip(gateway).map_or(Duration::MAX, |first| first + counted);
        let is_unhealthy = network.lines.unhealthy_gateways.contains(&gateway);
        let is_draining = network.directory.nodes.get(&gateway).is_some_and(|node| node.is_draining);
        (cuts.avoids(network, gateway), is_unhealthy, onward.is_none(), is_draining, total, onward, gateway)
    };
    let mut ranked: Vec<NodeId> = other_gateways(network).collect();
    ranked.sort_by_cached_key(|gateway| rank(*gateway));
    ranked.truncate(ATTEMPTS_MAX);
    ranked
}

/// The gateways for a relayed client in a deployment with workers, best first. Without a cluster, only keepers can serve the client.
/// Most lines to workers are not measured, so the members' roles and regions decide.
pub fn rank_serving(network: &RouteNetwork, cuts: &Cuts, wanted: Option<(&DirectoryCluster, Access)>) -> Vec<NodeId> {
    let directory = &network.directory;
    let goal = wanted.map(|(cluster, access)| calc_goal(cluster, access)).unwrap_or_default();
    // During a change of leader, the last leader's host may be dead. Every other gateway holds the client just as well.
    let deposed = wanted.and_then(|(cluster, _)| {
        cluster.members.get(&cluster.last_leader.filter(|_| cluster.leader.is_none() && !cluster.sleeps)?)
    });
    let members = wanted.into_iter().flat_map(|(cluster, _)| cluster.members.values());
    let rank = |gateway: &NodeId| {
        let node = directory.nodes.get(gateway).filter(|node| node.root_pem.is_some() && *gateway != network.here)?;
        let is_doubtful = cuts.avoids(network, *gateway) || network.lines.unhealthy_gateways.contains(gateway);
        let distance = match network.own_node() {
            Some(own) if own.region == node.region => Duration::ZERO,
            _ => network.round_trip(*gateway).unwrap_or(Duration::MAX),
        };
        // Each relaying host orders equal gateways differently, which spreads the clients.
        let spread = gateway.as_uuid().as_u64_pair().1 ^ network.here.as_uuid().as_u64_pair().1;
        let doubts = (is_doubtful, deposed == Some(gateway));
        Some((doubts, !goal.contains(gateway), distance, directory.is_keeper(*gateway), spread, *gateway))
    };
    let ranked: std::collections::BTreeSet<_> = members.chain(&directory.keepers.present).filter_map(rank).collect();
    ranked.into_iter().map(|(.., gateway)| gateway).take(ATTEMPTS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connections::cuts::Verdict;
    use pgstead_types::network::lines::{LineState, PeerLine};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    const HERE: NodeId = NodeId::from_u128(0);
    const A: NodeId = NodeId::from_u128(1);
    const B: NodeId = NodeId::from_u128(2);
    const C: NodeId = NodeId::from_u128(3);

    /// Four nodes in four regions. Each line has its round trip in milliseconds, and all other lines are down.
    fn network(lines: &[(NodeId, NodeId, u32)]) -> RouteNetwork {
        let mut network = RouteNetwork { here: HERE, ..RouteNetwork::default() };
        for id in [HERE, A, B, C] {
            let node = DirectoryNode { region: id.to_string(), root_pem: Some(String::new()), ..Default::default() };
            network.directory.nodes.insert(id, node);
        }
        for id in [A, B, C] {
            let ends = lines.iter().flat_map(|(one, other, ms)| [(*one, *other, *ms), (*other, *one, *ms)]);
            let own = ends.filter(|(from, ..)| *from == id).map(|(_, to, ms)| (to, ms * 1000));
            let mut peer = PeerLine { reaches_us: own.collect(), ..PeerLine::default() };
            peer.round_trip_us = peer.reaches_us.get(&HERE).copied();
            peer.state = if peer.round_trip_us.is_some() { LineState::Up } else { LineState::Down };
            network.lines.peers.insert(id, peer);
        }
        network
    }

    #[test]
    fn a_detour_takes_the_least_sum_of_round_trips() {
        let mut network = network(&[(HERE, B, 10), (B, A, 100), (HERE, C, 40), (C, A, 30)]);
        let detours = |network: &RouteNetwork, goals: &[&[NodeId]]| {
            rank_detours(network, &Cuts::default(), goals.iter().map(|goal| goal.to_vec()).collect())
        };
        assert_eq!(detours(&network, &[&[A]]), [C, B]);
        assert_eq!(detours(&network, &[&[A, B]]), [], "a standby is reachable");
        assert_eq!(detours(&network, &[&[A], &[B], &[]]), [B], "only b reaches both leaders");
        assert_eq!(detours(&network, &[&[]]), []);
        assert_eq!(rank_detours(&network, &Cuts([(A, Verdict::Answers)].into()), vec![vec![A]]), []);
        network.lines.unhealthy_gateways.insert(C);
        assert_eq!(detours(&network, &[&[A]]), [B]);
        network.directory.nodes.values_mut().for_each(|node| node.region.clear());
        assert_eq!(detours(&network, &[&[A]]), [], "the certificates of one region do not name all hosts");
    }

    #[test]
    fn an_edge_writes_over_the_shortest_way_and_reads_at_the_nearest_gateway() {
        let mut network = network(&[(HERE, A, 90), (HERE, B, 10), (HERE, C, 5), (B, A, 70)]);
        let rank =
            |network: &RouteNetwork, goal: &[NodeId], access| rank_for_edge(network, &Cuts::default(), goal, access);
        assert_eq!(rank(&network, &[A], Access::ReadWrite), [B, A, C]);
        assert_eq!(rank(&network, &[A, C], Access::ReadOnly), [C, B, A]);
        network.lines.unhealthy_gateways.insert(B);
        assert_eq!(rank(&network, &[A], Access::ReadWrite), [A, C, B]);
        network.lines = Default::default();
        assert_eq!(rank(&network, &[C], Access::ReadWrite), [C, A, B], "without measurements, the leader's is first");
    }

    #[test]
    fn a_worker_relays_only_to_members_and_keepers_and_avoids_a_deposed_leader() {
        let mut network = network(&[(HERE, A, 10), (HERE, B, 10), (HERE, C, 10)]);
        network.directory.keepers.present = [C].into();
        let leader = MemberId::from_u128(1);
        let (members, last_leader) = ([(leader, B)].into(), Some(leader));
        let electing = DirectoryCluster { members, last_leader, ..Default::default() };
        let led = DirectoryCluster { leader: last_leader, ..electing.clone() };
        let rank = |cluster: Option<&DirectoryCluster>| {
            rank_serving(&network, &Cuts::default(), cluster.zip(Some(Access::ReadWrite)))
        };
        assert_eq!([rank(Some(&led)), rank(Some(&electing)), rank(None)], [vec![B, C], vec![C, B], vec![C]]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(88), ..ProptestConfig::default() })]

        #[test]
        fn a_detour_is_taken_exactly_when_only_two_lines_lead_to_the_leader(are_up in any::<[bool; 6]>()) {
            let pairs = [(HERE, A), (HERE, B), (HERE, C), (B, A), (C, A), (B, C)].into_iter().zip(are_up);
            let lines: Vec<_> = pairs.filter(|(_, is_up)| *is_up).map(|((one, other), _)| (one, other, 10)).collect();
            let is_up = |one, other| lines.contains(&(one, other, 10));
            let ways = [B, C].into_iter().filter(|via| !is_up(HERE, A) && is_up(HERE, *via) && is_up(*via, A));
            prop_assert_eq!(rank_detours(&network(&lines), &Cuts::default(), vec![vec![A]]), ways.collect::<Vec<_>>());
        }
    }
}
