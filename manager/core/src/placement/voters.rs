//! Which nodes vote in Raft. No failover happens without most of them, so they are spread as far as any cluster is.

use pgstead_types::NodeId;
use pgstead_types::record::{NodeRecord, Record};
use pgstead_types::survival::{Place, Survive};
use std::collections::BTreeSet;

/// More voters make commits slower and survive no more than anyone needs.
const VOTERS_MAX: usize = 5;

/// An odd number of the nodes that joined first. Two nodes are an exception: the second votes too, so that the record is on both
/// disks, and either's loss stops decisions until it is back.
pub fn wanted_voters(record: &Record) -> BTreeSet<NodeId> {
    voters_to_survive(record, record.survives())
}

/// The same, if some cluster were to survive that loss.
pub fn voters_to_survive(record: &Record, survive: Survive) -> BTreeSet<NodeId> {
    let count = match record.nodes.len() {
        n @ 0..=3 => n,
        4 => 3,
        _ => VOTERS_MAX,
    };
    let (mut voters, mut places) = (Vec::new(), Vec::<Place>::new());
    while voters.len() < count {
        let rank = |node: &&NodeRecord| {
            let here = node.place();
            let crowd = |by: Survive| places.iter().filter(|place| by.joins(place, &here)).count();
            (crowd(survive), crowd(survive.min(Survive::Zone)), node.joined_at, node.id)
        };
        let Some(next) = record.nodes.values().filter(|node| !voters.contains(&node.id)).min_by_key(rank) else {
            break;
        };
        voters.push(next.id);
        places.push(next.place());
    }
    // Three of five in one place would take the majority with them. One in each of three places does not.
    // While one cluster is to survive a region, another may be to survive a zone.
    if [survive, survive.min(Survive::Zone)].iter().any(|area| area.sizes(&places) == [3, 1, 1]) {
        voters.truncate(3);
    }
    voters.into_iter().collect()
}
