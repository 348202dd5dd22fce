//! Invariant: when the lines have healed and no host was lost, writes resume in a time that does not depend on how long a copy takes.
//! It looks only at the clients.

use crate::world::World;
use std::time::Duration;

/// The limit for everything but starts: Raft's election, the end of a lease, and the wait before a leader commits alone.
const SLACK: Duration = Duration::from_secs(40);
/// The leader may start after its lease, for an election, and for a new sync set.
const STARTS: u32 = 3;
/// A leader whose lease is about to end may still acknowledge a row. So another row must follow after this time.
const LASTS: Duration = Duration::from_secs(2);

/// Runs until writes have resumed. `start` is the time that each start of Postgres takes.
pub(crate) fn check(world: &mut World, start: Duration) -> Result<(), String> {
    let limit = start * STARTS + SLACK;
    assert!(world.copy_time > limit, "a copy that ends within the limit would prove nothing");
    let end = world.now + limit;
    for pause in [Duration::ZERO, LASTS] {
        world.run_for(pause)?;
        let before = world.acknowledged_count();
        if !world.run_until(end.max(world.now + LASTS), |world| world.acknowledged_count() > before)? {
            return Err(format!(
                "outage_ignores_copy_time: no writes {} s after the lines healed; findings: {:?}",
                limit.as_secs(),
                world.findings
            ));
        }
    }
    Ok(())
}
