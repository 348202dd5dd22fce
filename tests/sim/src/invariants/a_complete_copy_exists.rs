//! Invariant: some complete data directory, in use or set aside, has every acknowledged row. Asynchronous clusters are exempt.

use crate::world::World;

pub fn check(world: &mut World) -> Result<(), String> {
    if world.cluster().is_none_or(|cluster| cluster.lifecycle.is_deleting()) {
        return Ok(()); // A deleted cluster needs no copy of its data.
    }
    if world.asynchronous {
        return Ok(()); // An asynchronous commit may be on one disk only, and the spec accepts its loss.
    }
    let mut wanted = vec![false; world.row as usize + 1];
    let mut count = 0;
    for row in world.acknowledged_rows().filter(|row| !world.checks.forgiven.contains(row)) {
        wanted[row as usize] = true;
        count += 1;
    }
    let folders = world.machines.iter().flat_map(|machine| [&machine.disk.data, &machine.disk.aside]).flatten();
    let has_all = |data: &crate::machine::Data| {
        data.complete && data.wal.rows(data.readable()).filter(|row| wanted[*row as usize]).count() == count
    };
    if count == 0 || folders.into_iter().any(has_all) {
        return Ok(());
    }
    Err(format!("no complete data directory is left with all {count} acknowledged rows"))
}
