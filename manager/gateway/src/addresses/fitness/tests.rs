//! When a gateway withdraws, and when it returns.

use super::*;
use pgstead_types::network::directory::DirectoryCluster;
use pgstead_types::{ClusterId, MemberId};

const SUBNET: Subnet = Subnet { own: Ipv4Addr::new(10, 0, 0, 1), prefix_length: 24 };

fn id(number: u128) -> NodeId {
    NodeId::from_u128(number)
}

/// Node 1 looks. Nodes 1 to 3 share a subnet, node 4 is elsewhere, and node 2 leads.
fn network() -> RouteNetwork {
    let mut network = RouteNetwork { here: id(1), ..RouteNetwork::default() };
    for (number, host) in (1..).zip(["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.9.0.4"]) {
        network.directory.nodes.insert(id(number), DirectoryNode { host: host.into(), ..DirectoryNode::default() });
    }
    let leader = MemberId::from_u128(1);
    let cluster =
        DirectoryCluster { members: [(leader, id(2))].into(), last_leader: Some(leader), ..Default::default() };
    network.directory.clusters.insert(ClusterId::from_u128(1), cluster);
    network
}

fn trouble(network: &RouteNetwork, subnet: Option<Subnet>) -> Option<Unfit> {
    Surroundings { network, lines: &network.lines, subnet, has_dead_routes: false }.trouble()
}

fn line(state: LineState) -> PeerLine {
    PeerLine { state, ..PeerLine::default() }
}

#[test]
fn only_the_loss_of_both_the_leader_and_the_voters_withdraws() {
    let mut network = network();
    network.lines.peers.insert(id(2), line(LineState::Down));
    assert_eq!(trouble(&network, None), None, "a failover");
    network.lines.misses_most_voters = true;
    assert_eq!(trouble(&network, None), Some(Unfit::CutOff));
    network.lines.peers.insert(id(3), PeerLine { reaches_us: [(id(2), 100)].into(), ..line(LineState::Up) });
    assert_eq!(trouble(&network, None), None, "a detour");
    network.lines.peers.clear();
    assert_eq!(trouble(&network, None), None, "a lost quorum");
}

#[test]
fn a_leader_without_any_standby_does_not_keep_the_address_on_its_host() {
    let mut network = RouteNetwork { here: id(2), ..network() };
    let cluster = network.directory.clusters.values_mut().next().unwrap();
    cluster.members.extend([3, 4].map(|number| (MemberId::from_u128(number), id(number))));
    network.lines.misses_most_voters = true;
    network.lines.peers.extend([1, 3].map(|number| (id(number), line(LineState::Down))));
    assert_eq!(trouble(&network, None), None);
    network.lines.peers.insert(id(4), line(LineState::Down));
    assert_eq!(trouble(&network, None), Some(Unfit::CutOff));
}

#[test]
fn a_drained_node_withdraws_unless_it_is_the_last_one() {
    let mut network = network();
    network.directory.nodes.get_mut(&id(1)).unwrap().is_draining = true;
    assert_eq!(trouble(&network, Some(SUBNET)), Some(Unfit::Drained));
    network.directory.nodes.get_mut(&id(2)).unwrap().is_draining = true;
    network.lines.unhealthy_gateways.insert(id(3));
    assert_eq!(trouble(&network, Some(SUBNET)), None, "the only other node is on another subnet");
    assert_eq!(trouble(&network, None), Some(Unfit::Drained));
}

#[test]
fn the_nodes_of_a_subnet_agree_on_an_order_that_differs_between_addresses() {
    let rank = |node: u128, last: u8| {
        let network = RouteNetwork { here: id(node), ..network() };
        Surroundings { network: &network, lines: &network.lines, subnet: Some(SUBNET), has_dead_routes: false }
            .rank([10, 0, 0, last].into())
    };
    let mut firsts = std::collections::BTreeSet::new();
    for last in 100..130 {
        let mut ranks = [1, 2, 3].map(|node| rank(node, last));
        firsts.insert(ranks.iter().position(|rank| *rank == 0));
        ranks.sort_unstable();
        assert_eq!(ranks, [0, 1, 2]);
    }
    assert_eq!(firsts.len(), 3);
}

#[test]
fn a_subnet_has_no_host_at_its_ends() {
    let has = |prefix_length, address: [u8; 4]| Subnet { prefix_length, ..SUBNET }.has_host(address.into());
    assert!(has(24, [10, 0, 0, 254]) && has(16, [10, 0, 0, 255]));
    assert!(!has(24, [10, 0, 0, 0]) && !has(24, [10, 0, 0, 255]) && !has(24, [10, 0, 1, 7]) && !has(32, [10, 0, 0, 1]));
}

#[test]
fn a_cut_counts_after_two_seconds_and_health_after_ten() {
    let mut health = Health::default();
    let mut at = |ms, trouble| health.judge(trouble, Tick::from_millis(ms));
    let (cut, withdrawn) = (Some(Unfit::CutOff), Fitness::Unfit(Unfit::CutOff));
    assert_eq!([at(0, cut), at(1900, cut), at(1950, None), at(2100, cut)], [Fitness::Fit; 4]);
    assert_eq!([at(4100, cut), at(5000, None)], [withdrawn, Fitness::Recovering]);
    assert_eq!(at(9000, cut), withdrawn, "a flapping line begins the wait again");
    assert_eq!([at(18_900, None), at(19_000, None)], [Fitness::Recovering, Fitness::Fit]);
    assert_eq!(at(19_100, Some(Unfit::Drained)), Fitness::Unfit(Unfit::Drained));
}

#[test]
fn an_edge_that_serves_no_cluster_attracts_no_clients() {
    let mut network = network();
    network.directory.nodes.get_mut(&id(1)).unwrap().is_edge = true;
    assert_eq!(trouble(&network, None), Some(Unfit::NoConsent));
    network.directory.clusters.values_mut().for_each(|cluster| cluster.on_edges = true);
    assert_eq!(trouble(&network, None), None);
}

#[test]
fn just_after_a_cut_the_others_health_is_not_known() {
    let mut health = Health::default();
    for second in [0, 3] {
        health.judge(Some(Unfit::CutOff), Tick::from_millis(second * 1000));
    }
    assert_eq!([3200, 8000].map(|ms| health.knows_others(Tick::from_millis(ms))), [false, true]);
    health.judge(Some(Unfit::NotListening), Tick::from_millis(3300));
    assert!(health.knows_others(Tick::from_millis(3400)));
}
