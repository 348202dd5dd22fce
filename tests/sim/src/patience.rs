//! Runs in which the operator keeps changing the patience, and so the lease, beside the usual faults. Half of the clusters are
//! asynchronous, because only the lease keeps their old leader from committing beside its successor.

use crate::invariants::unsettled;
use crate::run::{RunResult, heal, play, settle};
use crate::world::World;
use pgstead_types::WallTime;
use pgstead_types::patience::{Choice, PatienceChange, Wait};
use pgstead_types::record::Command;
use pgstead_types::spec::{ClusterSpec, Durability};
use std::time::Duration;

pub fn run_patience_seed(seed: u64) -> RunResult {
    let durability = if seed.is_multiple_of(2) { Durability::Asynchronous } else { Durability::Strict };
    let spec = ClusterSpec { members: 3, durability, ..ClusterSpec::named("app") };
    play(seed, 3, World::of(seed, spec, 3), course)
}

pub(crate) fn choose(world: &mut World, wait: Duration) {
    let (at, choice) = (WallTime(world.now.as_millis() as i64), Choice { wait: Wait::of(wait), fixed: false });
    world.propose(Command::BeginSites { at });
    world.propose(Command::Patience { at, change: PatienceChange::Choose { choice } });
}

fn course(world: &mut World) -> Result<(), String> {
    for home in [None, Some(0), Some(2)] {
        world.add_client(home, u64::MAX);
    }
    settle(world, Duration::from_secs(60))?;
    for _ in 0..4 {
        // A long wait is followed by a short one, so that its leases outlast the choice.
        for seconds in [20 + world.rng.below(20), 3 * world.rng.below(2)] {
            world.say(format!("> patience {seconds}s"));
            choose(world, Duration::from_secs(seconds));
            let pause = world.rng.ms(0, 500 + 200 * seconds);
            world.run_for(pause)?;
        }
        let settled = unsettled(world).is_none();
        world.draw_faults(settled);
        let pause = world.rng.ms(5000, 50_000);
        world.run_for(pause)?;
    }
    heal(world)
}
