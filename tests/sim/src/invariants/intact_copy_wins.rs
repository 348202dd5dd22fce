//! Invariant: a disk that forgets WAL costs no acknowledged row while one member has an intact copy. `no_row_lost` checks that, and has
//! one exception: the forgetting has left no trace, and the host with the copy stays away. Then that copy must be kept and reported.

use super::lost_rows;
use crate::world::World;
use pgstead_types::FindingCode;

pub(super) fn is_excused(world: &World, leader: usize) -> bool {
    world.checks.absent_copy.is_some_and(|absent| absent != leader && !world.machines[absent].powered)
}

/// Checks the settled cluster after the absent host has returned.
pub(crate) fn check_evidence(world: &World) -> Result<(), String> {
    let (Some(absent), Some(leader)) = (world.checks.absent_copy, world.leader()) else { return Ok(()) };
    let is_lost = !world.checks.forgiven.is_empty();
    let is_kept = !world.machines[absent].disk.kept.is_empty();
    let is_told = world.findings.0.iter().any(|finding| finding.code == FindingCode::CommitsLost);
    if is_lost == is_kept && is_lost == is_told && lost_rows(world, leader).is_empty() {
        return Ok(());
    }
    Err(format!(
        "intact_copy_wins: rows are lost: {is_lost}, their copy is kept: {is_kept}, a finding says so: {is_told}"
    ))
}
