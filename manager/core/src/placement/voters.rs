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
    if let Some(witness) = record.witness.as_ref().filter(|_| nodes.len() > 1) {
        return beside_witness(record, &nodes, survive).into_iter().chain([witness.id]).collect();
    }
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

/// The full nodes that vote beside a witness. No site may have more than half of them, so that the rest and the witness are a majority.
/// That is two and two, or one and one if a site has a single node.
fn beside_witness(record: &Record, nodes: &[&NodeRecord], survive: Survive) -> Vec<NodeId> {
    let sites = record.sites();
    let count = (VOTERS_MAX - 1).min(usize::from(record.keepers.max));
    let (mut voters, places) = spread(record, nodes, count, survive.max(sites));
    if voters.len() < VOTERS_MAX - 1 || sites.sizes(&places).iter().any(|size| 2 * size > voters.len()) {
        voters.truncate(2);
    }
    voters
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
    let survive = if record.witness.is_some() { record.survives().max(record.sites()) } else { record.survives() };
    let (chosen, _) = spread(record, &nodes, (VOTERS_MAX + SPARES).min(usize::from(record.keepers.max)), survive);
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

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::record::WitnessRecord;
    use pgstead_types::{Secret, WallTime};

    /// A node for each letter. The letter names its region, or with `by_zone` its zone.
    fn with_witness(sites: &str, by_zone: bool) -> Record {
        let witness = WitnessRecord {
            id: NodeId::from_u128(99),
            name: "w".into(),
            host: String::new(),
            port: 0,
            region: "w".into(),
            zone: "w".into(),
            root_pem: String::new(),
            key: Secret::default(),
            joined_at: WallTime(0),
        };
        let mut record = Record { witness: Some(witness), ..Record::default() };
        for (number, site) in (1..).zip(sites.chars()) {
            let (region, zone) = if by_zone { ("r".into(), site.into()) } else { (site.into(), "z".into()) };
            let node = NodeRecord { id: NodeId::from_u128(number), region, zone, ..record.witness_node().unwrap() };
            record.nodes.insert(node.id, node);
        }
        record
    }

    #[test]
    fn with_a_witness_the_loss_of_any_site_leaves_a_majority() {
        for (sites, count) in
            [("ab", 3), ("aab", 3), ("aaab", 3), ("aabb", 5), ("aaaabbb", 5), ("aaabc", 5), ("abc", 3)]
        {
            for by_zone in [false, true] {
                let voters = wanted_voters(&with_witness(sites, by_zone));
                assert!(voters.len() == count && voters.contains(&NodeId::from_u128(99)), "{sites}: {voters:?}");
                for lost in "abc".chars() {
                    let there = (1..).zip(sites.chars()).filter(|(_, site)| *site == lost);
                    let gone = there.filter(|(number, _)| voters.contains(&NodeId::from_u128(*number))).count();
                    assert!(2 * gone < count, "{sites} without {lost}: {voters:?}");
                }
            }
        }
    }

    #[test]
    fn a_single_node_does_not_depend_on_its_witness() {
        assert_eq!(wanted_voters(&with_witness("a", false)), [NodeId::from_u128(1)].into());
    }
}
