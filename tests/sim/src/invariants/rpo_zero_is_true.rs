//! Invariant: once the record knows that a leader's sync set was overridden, it claims RPO 0 again only when every acknowledged row is on
//! `k + 1` disks. Earlier rows may be lost only if a successor was chosen before the override was recorded.

use super::enough_copies;
use crate::world::{World, member_id};
use pgstead_types::Epoch;

/// The time from `ALTER SYSTEM` on a leader until the record knows of the override.
#[derive(Default)]
pub struct Window {
    pub leader: usize,
    /// The rows that were acknowledged after `ALTER SYSTEM` emptied the sync set. They count as given up until that override is recorded.
    pub rows: Vec<u64>,
}

/// Returns true if `row` is acknowledged after `ALTER SYSTEM` has emptied the sync set, and before the record knows of that. The other
/// invariants then excuse the row's loss.
pub fn acknowledging_unnoticed(world: &mut World, epoch: Option<Epoch>, row: u64) -> bool {
    let Some(window) = epoch.and_then(|epoch| world.checks.windows.get_mut(&epoch)) else { return false };
    window.rows.push(row);
    world.given_up.insert(row);
    true
}

/// Stops excusing the loss of rows once the override of the sync set was recorded in time, and checks the number of copies of acknowledged
/// rows. It is called after each change of the record.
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
