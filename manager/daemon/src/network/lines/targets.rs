//! Decides whether a host pings at all, which nodes it pings, and which other connections it keeps open. Pure.

use crate::network::peers::{Lane, PeerAddress};
use pgstead_types::network::directory::{Directory, DirectoryKeepers, DirectoryNode};
use pgstead_types::{NodeId, SharedMap};
use std::collections::{BTreeMap, BTreeSet};

/// Up to this many nodes, every host pings every node.
const ALL_UP_TO: usize = 16;
const OF_EACH_OTHER_REGION: usize = 3;

/// What a node knows of Raft. An edge keeps the default.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RaftRole {
    pub voters: BTreeSet<NodeId>,
    /// The controller, if this node hears it and the controller has a quorum.
    pub controller: Option<NodeId>,
    /// Whether this node has heard no controller for over a second. It then needs its peers for routes and requests.
    pub misses_controller: bool,
    /// Whether one of the voters is a witness that does not answer this node. A witness is not pinged.
    pub misses_witness: bool,
}

/// Whether the deployment needs its lines measured all the time.
pub fn always_pings(directory: &Directory) -> bool {
    let mut regions = directory.nodes.values().map(|node| &node.region);
    let first = regions.next();
    regions.any(|region| Some(region) != first) || !directory.settings.is_unused()
}

/// The nodes to ping. Edges are never dialled, because they may be behind NAT.
///
/// Above 16 nodes, only voters ping every node. Another host pings its own region, three nodes of each other region, the voters,
/// and some nodes with a leader.
pub fn targets(directory: &Directory, me: NodeId, voters: &BTreeSet<NodeId>) -> BTreeSet<PeerAddress> {
    let Some(here) = directory.nodes.get(&me) else { return BTreeSet::new() };
    let mut regions: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for (id, node) in directory.nodes.iter().filter(|(_, node)| !node.is_edge) {
        regions.entry(&node.region).or_default().push(*id);
    }
    let pings_all = regions.values().map(Vec::len).sum::<usize>() <= ALL_UP_TO || voters.contains(&me);
    // Neighbours in the directory choose different nodes, so that every node is heard from outside its region.
    let place = directory.nodes.iter().filter(|(id, node)| **id < me && node.region == here.region).count();
    let mut chosen = voters.clone();
    for (region, nodes) in regions {
        let count = if pings_all || region == here.region { nodes.len() } else { OF_EACH_OTHER_REGION };
        chosen.extend(nodes.iter().cycle().skip(place * OF_EACH_OTHER_REGION % nodes.len()).take(count));
    }
    let leading = directory.clusters.values().filter_map(|cluster| cluster.members.get(&cluster.last_leader?));
    chosen.extend(leading.copied().collect::<BTreeSet<NodeId>>().into_iter().take(ALL_UP_TO));
    addresses(directory, me, chosen)
}

/// The nodes to ping in a deployment with workers. Their number grows only with the regions, and the workers spare the keepers.
///
/// Every host pings three nodes of each region. Keepers and edges also ping the keepers, as does a worker that misses the controller.
pub fn targets_among_workers(directory: &Directory, me: NodeId, raft: &RaftRole) -> BTreeSet<PeerAddress> {
    let Some(here) = directory.nodes.get(&me) else { return BTreeSet::new() };
    let (mut regions, mut place) = (BTreeMap::<&str, Vec<NodeId>>::new(), 0);
    for (id, node) in directory.nodes.iter().filter(|(_, node)| !node.is_edge) {
        regions.entry(&node.region).or_default().push(*id);
        place += usize::from(*id <= me && node.region == here.region);
    }
    let next =
        regions.values().flat_map(|nodes| nodes.iter().cycle().skip(place % nodes.len()).take(OF_EACH_OTHER_REGION));
    let mut chosen: BTreeSet<NodeId> = next.copied().collect();
    if here.is_edge || directory.is_keeper(me) || raft.misses_controller {
        chosen.extend(&directory.keepers.present);
    }
    addresses(directory, me, chosen)
}

/// The last result of [`targets_among_workers`] for one host. That function reads all nodes, and is needed after each change of the record.
#[derive(Default)]
pub struct LastTargets {
    inputs: (SharedMap<NodeId, DirectoryNode>, DirectoryKeepers, RaftRole),
    targets: BTreeSet<PeerAddress>,
}

impl LastTargets {
    pub fn refresh(&mut self, directory: &Directory, me: NodeId, raft: &RaftRole) -> BTreeSet<PeerAddress> {
        let inputs = (directory.nodes.clone(), directory.keepers.clone(), raft.clone());
        if inputs != self.inputs {
            self.targets = targets_among_workers(directory, me, raft);
        }
        self.inputs = inputs;
        self.targets.clone()
    }
}

fn addresses(directory: &Directory, me: NodeId, chosen: BTreeSet<NodeId>) -> BTreeSet<PeerAddress> {
    let address = |node: NodeId| {
        let at = directory.nodes.get(&node).filter(|at| node != me && !at.is_edge)?;
        Some(PeerAddress { node, host: at.host.clone(), port: at.port })
    };
    chosen.into_iter().filter_map(address).collect()
}

/// The connections to another region that an election needs. They are kept open, because opening one takes two round trips. Any voter may
/// become the controller. It then sends Raft's messages to every keeper, and every node reports to it.
pub fn lanes_for_elections(directory: &Directory, me: NodeId, to: NodeId, voters: &BTreeSet<NodeId>) -> Vec<Lane> {
    let lanes = [
        (voters.contains(&me) && directory.is_keeper(to)).then_some(Lane::Raft),
        voters.contains(&to).then_some(Lane::Report),
    ];
    lanes.into_iter().flatten().filter(|_| span(directory, me, to) == Span::BetweenRegions).collect()
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Span {
    WithinRegion,
    BetweenRegions,
}

pub fn span(directory: &Directory, me: NodeId, to: NodeId) -> Span {
    let region = |node| directory.nodes.get(&node).map(|node| &node.region);
    if region(me) == region(to) { Span::WithinRegion } else { Span::BetweenRegions }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{directory, id};
    use super::*;

    #[test]
    fn one_region_without_a_network_feature_sends_no_pings() {
        let mut one = directory("aaa");
        assert!(!always_pings(&one) && !always_pings(&Directory::default()) && always_pings(&directory("aab")));
        one.settings.shared_port = Some(5432);
        assert!(always_pings(&one));
    }

    #[test]
    fn edges_are_not_dialled_and_a_large_deployment_shares_the_far_nodes() {
        let pinged = |regions: &str, me| -> BTreeSet<NodeId> {
            targets(&directory(regions), id(me), &[id(1)].into()).iter().map(|to| to.node).collect()
        };
        assert_eq!((pinged("abC", 1), pinged("abC", 3)), ([id(2)].into(), [id(1), id(2)].into()));
        let large = "a".repeat(10) + &"b".repeat(10);
        assert_eq!([1, 2, 11].map(|me| pinged(&large, me).len()), [19, 9 + 3, 9 + 3]);
        let heard: BTreeSet<NodeId> = (2..=10).flat_map(|me| pinged(&large, me)).collect();
        assert_eq!(heard.len(), 20);
    }

    #[test]
    fn with_workers_no_host_sends_or_gets_more_than_a_few_pings() {
        let mut large = directory(&"ab".repeat(100));
        large.keepers.present = [1, 2, 3].map(id).into();
        let mut received = BTreeMap::<NodeId, usize>::new();
        for me in (1..=200).map(id) {
            let pinged = targets_among_workers(&large, me, &RaftRole::default());
            assert!((6..=8).contains(&pinged.len()));
            pinged.iter().for_each(|to| *received.entry(to.node).or_default() += 1);
        }
        assert!(received.len() == 200 && received.values().all(|count| *count <= 8));
        let cut_off = RaftRole { misses_controller: true, ..RaftRole::default() };
        assert_eq!(targets_among_workers(&large, id(100), &cut_off).len(), 9);
    }

    #[test]
    fn only_lanes_to_other_regions_that_an_election_needs_are_kept_open() {
        let voters = [1, 2, 3].map(id).into();
        let lanes = |me, to| lanes_for_elections(&directory("aabb"), id(me), id(to), &voters);
        assert!(lanes(1, 2).is_empty());
        assert_eq!(lanes(1, 3), [Lane::Raft, Lane::Report]);
        assert_eq!((lanes(1, 4), lanes(4, 1)), (vec![Lane::Raft], vec![Lane::Report]));
    }
}
