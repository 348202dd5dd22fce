//! Keeps the connections to other regions open that an election needs, because opening one takes two round trips. The pings also measure
//! links that are idle until a failover. A deployment in a single region sends no pings.

use super::peers::{Lane, PeerAddress, Peers};
use futures::future::join_all;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::record::{NodeRecord, Record};
use pgstead_types::timing::TimingConfig;
use pgstead_types::{Finding, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;

/// How often nodes in other regions are pinged. Three pings measure a round trip well enough, and a connection reopens this soon after a
/// node's restart.
const PING_EVERY: Duration = Duration::from_secs(2);

pub async fn keep_open(consensus: Consensus<TokioRuntime>, peers: Peers, mut stop: watch::Receiver<bool>) {
    loop {
        let record = consensus.record();
        let needed = needed_lanes(&record, consensus.node(), &consensus.membership().voters);
        let pings = join_all(needed.iter().map(|(to, lane)| peers.ping(to, *lane)));
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => return,
            _ = futures::future::join(pings, tokio::time::sleep(PING_EVERY)) => {}
        }
    }
}

/// Any voter may become the controller. It then sends Raft's messages to every node, and every node reports to it.
fn needed_lanes(record: &Record, me: NodeId, voters: &BTreeSet<NodeId>) -> Vec<(PeerAddress, Lane)> {
    let Some(here) = record.nodes.get(&me) else { return Vec::new() };
    let lanes = |node: &NodeRecord| {
        let lanes = [voters.contains(&me).then_some(Lane::Raft), voters.contains(&node.id).then_some(Lane::Report)];
        lanes.map(|lane| lane.map(|lane| (PeerAddress::from(node), lane)))
    };
    record.accepted_nodes().filter(|node| node.region != here.region).flat_map(lanes).flatten().collect()
}

/// The finding about the farthest node, if its round trip is too long for the configured time limits.
pub fn too_far(
    record: &Record,
    me: NodeId,
    round_trips: &BTreeMap<NodeId, Duration>,
    timing: &TimingConfig,
) -> Option<Finding> {
    let known = round_trips.iter().filter_map(|(node, took)| Some((&record.nodes.get(node)?.name, *took)));
    let (other, took) = known.max_by_key(|(_, took)| *took)?;
    let (why, name) = (timing.check_round_trip(took).err()?, &record.nodes.get(&me)?.name);
    Some(Finding::warning("node_too_far", format!("{name} is too far from {other}: {why}")).on_node(me))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::WallTime;

    /// A record with one node per character of `regions`. The character is the node's region.
    fn record(regions: &str) -> Record {
        let node = |(number, region): (u128, char)| NodeRecord {
            id: NodeId::from_u128(number),
            name: format!("n{number}"),
            host: String::new(),
            port: 7480,
            region: region.into(),
            zone: "z".into(),
            postgres_majors: vec![15],
            pools: vec![],
            joined_at: WallTime(0),
            service: Default::default(),
        };
        let mut record = Record::default();
        record.nodes.extend((1..).zip(regions.chars()).map(node).map(|node| (node.id, node)));
        record
    }

    #[test]
    fn only_lanes_to_other_regions_that_an_election_needs_are_kept_open() {
        let voters = [1, 2, 3].map(NodeId::from_u128).into();
        let lanes = |regions, me| -> Vec<_> {
            let needed = needed_lanes(&record(regions), NodeId::from_u128(me), &voters);
            needed.into_iter().map(|(to, lane)| (to.node, lane)).collect()
        };
        let [third, fourth] = [3, 4].map(NodeId::from_u128);
        assert!(lanes("aaaa", 1).is_empty());
        assert_eq!(lanes("aabb", 1), [(third, Lane::Raft), (third, Lane::Report), (fourth, Lane::Raft)]);
        assert_eq!(lanes("aaba", 4), [(third, Lane::Report)]);
    }

    #[test]
    fn the_finding_names_both_nodes_the_round_trip_and_the_key() {
        let found = |ms| {
            let trips = [(2, 20), (3, ms)].map(|(node, ms)| (NodeId::from_u128(node), Duration::from_millis(ms)));
            too_far(&record("abc"), NodeId::from_u128(1), &trips.into(), &TimingConfig::default())
        };
        assert!(found(305).is_none());
        let text = found(520).unwrap().message;
        assert!(text.starts_with("n1 is too far from n3: the round trip takes 520 ms"), "{text}");
        assert!(text.contains("raft_heartbeat_ms to 300"), "{text}");
    }
}
