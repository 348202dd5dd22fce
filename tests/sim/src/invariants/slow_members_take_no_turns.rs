//! Invariant: after the last crash, members that start slowly do not keep replacing each other, and one of them takes writes.
//! It looks only at the clients, and at which Postgres was promoted.

use crate::world::World;
use std::time::Duration;

/// The leader that has crashed may be promoted once more, and then be replaced.
const LEADERS_MAX: usize = 2;
/// Both members may start twice, and a rebuilt one once more.
const STARTS: u32 = 5;
const SLACK: Duration = Duration::from_secs(60);

/// Runs until writes have resumed. `start` is the time that each start of Postgres takes.
pub(crate) fn check(world: &mut World, start: Duration) -> Result<(), String> {
    let (promotions, rows) = (world.checks.timelines.len(), world.acknowledged_count());
    let leaders = |world: &World| {
        let mut promoted: Vec<usize> = world.checks.timelines.values().skip(promotions).map(|n| n + 1).collect();
        promoted.dedup();
        promoted
    };
    let limit = start * STARTS + world.copy_time * 2 + SLACK;
    // The crashed leader's backends may still answer one commit.
    let writes = |world: &World| world.acknowledged_count() > rows + 1;
    world.run_until(world.now + limit, |world| writes(world) || leaders(world).len() > LEADERS_MAX)?;
    if writes(world) {
        return Ok(());
    }
    Err(format!(
        "slow_members_take_no_turns: since the last crash the members {:?} were promoted in turn, and none took writes; findings: {:?}",
        leaders(world),
        world.findings
    ))
}
