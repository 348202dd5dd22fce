//! Invariant: a cluster that must survive the loss of a zone or region acknowledges a row only when a disk outside the leader's has it.
//! It applies from the end of the operation that sets `survive`.

use crate::world::World;
use pgstead_types::spec::Durability;

/// Checks the invariant when machine `leader` tells its client that `row` is committed.
pub fn acknowledging_outside(world: &mut World, leader: usize, row: u64) {
    let Some(cluster) = world.cluster().filter(|cluster| !cluster.spec.survive.is_host()) else { return };
    let (spec, area) = (&cluster.spec, world.lost_with(leader, cluster.spec.survive));
    let outside: Vec<usize> = world.member_machines().into_iter().filter(|n| !area.contains(n)).collect();
    let is_promised = cluster.updating.is_none() && spec.durability == Durability::Strict;
    // A member without data counts as having the row: its disk may have been destroyed after it acknowledged the commit.
    let may_have_it =
        |n: &usize| world.machines[*n].data().is_none_or(|data| data.wal.rows(data.flushed).any(|held| held == row));
    if is_promised && outside.len() >= usize::from(spec.needed()) && !outside.iter().any(may_have_it) {
        let broken = format!("app-{} acknowledges row {row}, which only its own {} has", leader + 1, spec.survive);
        world.checks.break_rule(broken);
    }
}
