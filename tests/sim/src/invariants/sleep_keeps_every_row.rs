//! Invariant: a sleeping cluster has no primary, and each member's disk has every acknowledged row, also in an asynchronous cluster.

use super::lost_rows;
use crate::world::World;

pub fn check(world: &World) -> Result<(), String> {
    if !world.cluster().is_some_and(|cluster| cluster.is_asleep()) {
        return Ok(());
    }
    for n in world.member_machines() {
        if world.machines[n].run.as_ref().is_some_and(|run| run.is_primary()) {
            return Err(format!("the cluster is asleep, and app-{} is a primary", n + 1));
        }
        let lost = lost_rows(world, n);
        if world.machines[n].data().is_some() && !lost.is_empty() {
            return Err(format!("the cluster is asleep, and app-{} lacks the acknowledged rows {lost:?}", n + 1));
        }
    }
    Ok(())
}
