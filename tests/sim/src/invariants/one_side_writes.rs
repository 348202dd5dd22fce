//! Invariant: the cluster that an upgrade has put in the simulated cluster's place has every acknowledged row. After an undo, it takes
//! no writes while the simulated cluster does. `acknowledged_once_confirmed` checks the other direction.

use crate::world::{CLUSTER, World};
use std::collections::BTreeSet;

pub fn check(world: &World) -> Result<(), String> {
    let aside = world.cluster().and_then(|cluster| cluster.aside).filter(|aside| aside.by_upgrade);
    let upgraded = aside.and_then(|aside| world.record.clusters.get(&aside.to));
    let Some(wal) = upgraded.and_then(|cluster| world.others.wal_of(cluster.leadership.leader()?)) else {
        return Ok(());
    };
    let rows: BTreeSet<u64> = wal.rows(wal.len()).collect();
    match world.acknowledged_rows().find(|row| !rows.contains(row)) {
        Some(row) => Err(format!("the upgraded cluster lacks the acknowledged row {row}")),
        None => Ok(()),
    }
}

/// Checks the invariant when the simulated cluster tells a client that `row` is committed.
pub fn acknowledging_alone(world: &mut World, row: u64) {
    let is_back = world.cluster().is_some_and(|cluster| cluster.aside.is_none());
    let mut replaced =
        world.record.clusters.values().filter(|held| held.aside.is_some_and(|aside| aside.to == CLUSTER));
    if let Some(open) = replaced.find(|held| is_back && world.others.commits_in(held.id)) {
        let broken = format!("row {row} is acknowledged while {} takes writes too", open.spec.name);
        world.checks.break_rule(broken);
    }
}
