//! Invariants: no member is added outside `members_in`, and each return of the leader comes twice as late as the one before.

use crate::world::World;
use pgstead_types::Tick;
use std::collections::BTreeSet;

#[derive(Default)]
pub struct Homecomings {
    members: BTreeSet<usize>,
    /// The number of recorded returns, and the time of the last one.
    returns: (u32, Tick),
}

pub fn check(world: &mut World) -> Result<(), String> {
    let Some(cluster) = world.cluster() else { return Ok(()) };
    let members: BTreeSet<usize> = world.member_machines().into_iter().collect();
    let is_outside = |n: &&usize| cluster.spec.members_allowed_in(world.region_of(**n)) == Some(0);
    if let Some(n) = members.difference(&world.checks.home.members).find(is_outside) {
        return Err(format!("app-{} was added in {}, outside of members_in", n + 1, world.region_of(*n)));
    }
    let (returns, (before, last)) = (cluster.planned.home.returns, world.checks.home.returns);
    let least = world.policy.home_after * (1 << before.min(6));
    if returns > before && before > 0 && world.now.since(last) < least {
        return Err(format!(
            "return {returns} came {:?} after the last one; expected {least:?}",
            world.now.since(last)
        ));
    }
    world.checks.home = Homecomings { members, returns: (returns, if returns == before { last } else { world.now }) };
    Ok(())
}
