//! Invariant: every acknowledged row is on `k + 1` disks, in a complete data directory or one that was set aside.
//! It applies while no data was destroyed or given up, and the spec is strict and unchanged.

use crate::world::World;
use pgstead_types::record::Lifecycle;
use pgstead_types::spec::Durability;

/// Stops checking that `k + 1` disks have each acknowledged row, if the spec has changed or data was given up. It is called after each
/// change of the record.
pub fn note(world: &mut World) {
    let Some(cluster) = world.cluster() else { return };
    let asked = (cluster.spec.members, cluster.spec.needed(), cluster.spec.durability);
    let given_up = !cluster.forced.is_empty() || cluster.recovering().is_some();
    let first = *world.checks.asked.get_or_insert(asked);
    world.checks.copies_vary |= given_up || first != asked || first.2 != Durability::Strict;
}

pub fn check(world: &mut World) -> Result<(), String> {
    let Some(cluster) = world.cluster().filter(|cluster| cluster.lifecycle == Lifecycle::Active) else { return Ok(()) };
    if world.checks.copies_vary || cluster.has_commits_at_risk() {
        return Ok(());
    }
    let wanted = usize::from(cluster.spec.needed()) + 1;
    let mut copies = vec![0; world.row as usize + 1];
    for machine in &world.machines {
        let mut here = vec![false; copies.len()];
        for data in [&machine.disk.data, &machine.disk.aside].into_iter().flatten().filter(|data| data.complete) {
            data.wal.rows(data.flushed).for_each(|row| here[row as usize] = true);
        }
        here.iter().zip(&mut copies).for_each(|(here, copies)| *copies += usize::from(*here));
    }
    match world.acknowledged_rows().find(|row| copies[*row as usize] < wanted) {
        None => Ok(()),
        Some(row) => {
            Err(format!("row {row} was acknowledged and is on {} disks, expected {wanted}", copies[row as usize]))
        }
    }
}
