//! Chooses the Raft voters. A failover needs a majority of them, so they are spread over zones and regions as widely as any cluster.

use pgstead_types::NodeId;
use pgstead_types::record::{NodeRecord, Record};
use pgstead_types::survival::{Place, Survive};
use std::collections::BTreeSet;

/// Five voters survive the loss of two. More would only slow down changes of the record.
const VOTERS_MAX: usize = 5;

/// Chooses an odd number of voters, preferring the nodes that joined first. With two nodes both vote, so that the record is on both
/// disks. Losing either then stops all decisions until it returns.
pub fn wanted_voters(record: &Record) -> BTreeSet<NodeId> {
    voters_to_survive(record, record.survives())
}

/// Chooses the voters as they would be if some cluster had to survive the loss of a `survive` area.
pub fn voters_to_survive(record: &Record, survive: Survive) -> BTreeSet<NodeId> {
    let nodes = || record.nodes.values().filter(|node| !record.is_locked_out(node.id));
    let count = match nodes().count() {
        n @ 0..=3 => n,
        4 => 3,
        _ => VOTERS_MAX,
    };
    let (mut voters, mut places) = (Vec::new(), Vec::<Place>::new());
    while voters.len() < count {
        let rank = |node: &&NodeRecord| {
            let here = node.place();
            let count_neighbours = |by: Survive| places.iter().filter(|place| by.joins(place, &here)).count();
            (count_neighbours(survive), count_neighbours(survive.min(Survive::Zone)), node.joined_at, node.id)
        };
        let Some(next) = nodes().filter(|node| !voters.contains(&node.id)).min_by_key(rank) else {
            break;
        };
        voters.push(next.id);
        places.push(next.place());
    }
    // Losing an area with three of five voters loses the majority. Three voters in three areas are safer.
    // Zones are checked too: one cluster may have to survive a region while another must survive a zone.
    if [survive, survive.min(Survive::Zone)].iter().any(|area| area.sizes(&places) == [3, 1, 1]) {
        voters.truncate(3);
    }
    voters.into_iter().collect()
}
