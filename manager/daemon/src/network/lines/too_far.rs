//! Reports a node whose round trip to another is too long for Raft's time limits.

use pgstead_types::record::Record;
use pgstead_types::timing::TimingConfig;
use pgstead_types::{Finding, FindingCode, NodeId};
use std::collections::BTreeMap;
use std::time::Duration;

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
    Some(Finding::warning(FindingCode::NodeTooFar, format!("{name} is too far from {other}: {why}")).on_node(me))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::WallTime;
    use pgstead_types::record::NodeRecord;

    /// A record with one node per character of `regions`. The character is the node's region.
    fn record(regions: &str) -> Record {
        let node = |(number, region): (u128, char)| NodeRecord {
            id: NodeId::from_u128(number),
            name: format!("n{number}"),
            host: String::new(),
            port: 7480,
            region: region.into(),
            zone: "z".into(),
            labels: Default::default(),
            client_address: None,
            processor: Default::default(),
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
