//! Invariant: a worker's excerpt never goes back, and agrees with the full record of its revision. In particular, it lacks no cluster that
//! has a volume on the worker.

use crate::world::node_id;
use pgstead_types::record::Record;

pub fn check(node: usize, before: &Record, excerpt: &Record, full: &Record) -> Result<(), String> {
    let broken = if excerpt.revision < before.revision {
        "has gone back"
    } else if excerpt.revision != full.revision || !excerpt.held_on(node_id(node)).eq(full.held_on(node_id(node))) {
        "differs from the record in the node's own clusters"
    } else if excerpt.directory() != full.directory() {
        "has another directory than the record"
    } else if full.held_on(node_id(node)).next().is_none() && !excerpt.clusters.is_empty() {
        "has a cluster of other nodes"
    } else {
        return Ok(());
    };
    Err(format!("the excerpt of n{} at revision {} {broken}", node + 1, excerpt.revision))
}
