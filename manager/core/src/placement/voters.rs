//! Chooses the Raft voters, and the keepers of a large deployment. A failover needs a majority of the voters, so both are spread over
//! zones and regions as widely as any cluster.

use pgstead_types::NodeId;
use pgstead_types::record::{NodeRecord, Record};
use pgstead_types::survival::{Place, Survive};
use std::collections::BTreeSet;

/// Five voters survive the loss of two. More would only slow down changes of the record.
const VOTERS_MAX: usize = 5;
/// The keepers that do not vote. They can replace two voters without a copy of the record.
const SPARES: usize = 2;

/// Chooses an odd number of voters, preferring the nodes that joined first. With two nodes both vote, so that the record is on both
/// disks. Losing either then stops all decisions until it returns.
pub fn wanted_voters(record: &Record) -> BTreeSet<NodeId> {
    voters_to_survive(record, record.survives())
}

/// Chooses the voters as they would be if some cluster had to survive the loss of a `survive` area.
pub fn voters_to_survive(record: &Record, survive: Survive) -> BTreeSet<NodeId> {
    let nodes: Vec<_> =
        record.nodes.values().filter(|node| record.is_keeper(node.id) && !record.is_locked_out(node.id)).collect();
    let count = match nodes.len().min(usize::from(record.keepers.max)) {
        n @ 0..=3 => n,
        4 => 3,
        _ => VOTERS_MAX,
    };
    let (mut voters, places) = spread(record, &nodes, count, survive);
    // Losing an area with three of five voters loses the majority. Three voters in three areas are safer.
    // Zones are checked too: one cluster may have to survive a region while another must survive a zone.
    if [survive, survive.min(Survive::Zone)].iter().any(|area| area.sizes(&places) == [3, 1, 1]) {
        voters.truncate(3);
    }
    voters.into_iter().collect()
}

/// Chooses the nodes that keep the full record. The set is empty if all nodes do. A present voter stays until it has lost its vote.
pub fn wanted_keepers(
    record: &Record,
    voters: &BTreeSet<NodeId>,
    is_available: impl Fn(NodeId) -> bool,
) -> BTreeSet<NodeId> {
    if !record.needs_workers() {
        return BTreeSet::new();
    }
    let nodes: Vec<_> =
        record.accepted_nodes().filter(|node| voters.contains(&node.id) || is_available(node.id)).collect();
    let (chosen, _) =
        spread(record, &nodes, (VOTERS_MAX + SPARES).min(usize::from(record.keepers.max)), record.survives());
    nodes.iter().map(|node| node.id).filter(|node| voters.contains(node)).chain(chosen).collect()
}

/// Picks up to `count` nodes, each in the area that has the fewest so far. Keepers come before workers, then older nodes before newer.
fn spread(record: &Record, nodes: &[&NodeRecord], count: usize, survive: Survive) -> (Vec<NodeId>, Vec<Place>) {
    let (mut chosen, mut places) = (Vec::new(), Vec::<Place>::new());
    while chosen.len() < count {
        let rank = |node: &&NodeRecord| {
            let here = node.place();
            let count_neighbours = |by: Survive| places.iter().filter(|place| by.joins(place, &here)).count();
            (
                count_neighbours(survive),
                count_neighbours(survive.min(Survive::Zone)),
                !record.is_keeper(node.id),
                node.joined_at,
                node.id,
            )
        };
        let Some(next) = nodes.iter().copied().filter(|node| !chosen.contains(&node.id)).min_by_key(rank) else {
            break;
        };
        chosen.push(next.id);
        places.push(next.place());
    }
    (chosen, places)
}
