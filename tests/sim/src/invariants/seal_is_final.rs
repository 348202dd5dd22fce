//! Invariant: a seal has every acknowledged row, and the leader of a promoted standby cluster has all WAL of its source.
//! A row that is acknowledged after the seal would be missing there, which `no_row_lost` finds.

use crate::wal::{Wal, WalContent};
use crate::world::World;
use std::collections::BTreeSet;

pub fn check(world: &World) -> Result<(), String> {
    let Some(cluster) = world.cluster() else { return Ok(()) };
    let leader = world.leader().filter(|_| cluster.is_confirmed()).and_then(|n| world.machines[n].data());
    match (&world.outside, leader) {
        (Some(outside), Some(data)) if !data.wal.begins_with(&outside.wal, outside.wal.len()) => {
            Err(format!("the leader of epoch {} lacks WAL of its former source", cluster.epoch))
        }
        _ => Ok(()),
    }
}

/// The WAL up to the recorded seal, which a successor would start from.
pub fn sealed_wal(world: &World) -> Result<Wal, String> {
    let seal = world.cluster().and_then(|cluster| cluster.sealed_at()).ok_or("there is no seal")?;
    let ends_there = |wal: &&Wal| {
        let last = wal.records().last().map(|record| (record.what, record.timeline));
        last == Some((WalContent::ShutdownCheckpoint, seal.timeline.0)) && wal.lsn(wal.len() - 1) == seal.lsn
    };
    let mut all = world.machines.iter().filter_map(|machine| machine.data()).map(|data| &data.wal);
    let wal = all.find(ends_there).ok_or_else(|| format!("no member's WAL ends with the seal at {seal}"))?;
    let rows: BTreeSet<u64> = wal.rows(wal.len()).collect();
    match world.acknowledged_rows().find(|row| !rows.contains(row)) {
        Some(row) => Err(format!("row {row} was acknowledged, and the seal at {seal} lacks it")),
        None => Ok(wal.clone()),
    }
}
