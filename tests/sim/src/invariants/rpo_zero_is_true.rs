//! Once the record knows that a leader's sync set was overridden, it claims RPO 0 again only when every acknowledged row is on
//! `k + 1` disks. Rows from before the record knew may be lost, but only if a successor was chosen before it knew.

use super::enough_copies;
use crate::world::{World, member_id};
use pgstead_types::Epoch;

/// The time between `ALTER SYSTEM` on a leader and the entry in the record.
#[derive(Default)]
pub struct Window {
    pub leader: usize,
    /// The rows that were acknowledged in it. They count as given up until the window closes.
    pub rows: Vec<u64>,
}

/// True if `row` is acknowledged in an open window, where no other invariant covers it.
pub fn acknowledging_unnoticed(world: &mut World, epoch: Option<Epoch>, row: u64) -> bool {
    let Some(window) = epoch.and_then(|epoch| world.checks.windows.get_mut(&epoch)) else { return false };
    window.rows.push(row);
    world.given_up.insert(row);
    true
}

/// The record has changed.
pub fn check(world: &mut World) -> Result<(), String> {
    let Some(cluster) = world.cluster().filter(|cluster| !cluster.overrides.is_empty()) else { return Ok(()) };
    let is_known = |window: &Window| {
        let disk = &world.machines[window.leader].disk;
        !disk.overridden && cluster.overrides.number_of(member_id(window.leader)) == disk.notes.overrides
    };
    let in_time = match cluster.configs.as_slice() {
        [only] if world.checks.windows.get(&only.epoch).is_some_and(is_known) => Some(only.epoch),
        _ => None,
    };
    if let Some(window) = in_time.and_then(|epoch| world.checks.windows.remove(&epoch)) {
        world.count("overrides recorded in time");
        for row in window.rows {
            world.given_up.remove(&row);
        }
    }
    enough_copies::check(world).map_err(|why| format!("the record claims RPO 0 after an override: {why}"))
}
