//! Runs with a large database: starts outlast the controller's fixed waits, and copies take long. Either the lines break again and again
//! while every host stays alive, or the leader keeps crashing.

use crate::faults::{Fault, Phase};
use crate::invariants::{outage_ignores_copy_time, slow_members_take_no_turns};
use crate::rng::Rng;
use crate::run::{RunResult, heal, play, settle};
use crate::world::World;
use pgstead_core::Policy;
use pgstead_types::spec::{ClusterSpec, Durability};
use std::time::Duration;

const NODES: usize = 3;
/// No run lasts so long, so writes that wait for a copy do not resume.
const ENDLESS_COPY: Duration = Duration::from_secs(3600);
/// Longer than a lease. Three such breaks in a row stay below `early_copy_after`, after which the controller prefers a copy on purpose.
const BREAK_MS_MAX: u64 = 15_000;

pub fn run_slow_seed(seed: u64) -> RunResult {
    run_slow_seed_with(seed, |_| {})
}

/// `change` may take a wait from the controller, to show that the invariants notice.
pub fn run_slow_seed_with(seed: u64, change: fn(&mut Policy)) -> RunResult {
    let mut rng = Rng::new(seed ^ 0x510);
    let (members, needed) = [(2, 1), (2, 1), (3, 1), (3, 1), (3, 2)][rng.below(5) as usize];
    let durability = if rng.chance(10) { Durability::Available } else { Durability::Strict };
    let spec = ClusterSpec { members, sync_replicas: Some(needed), durability, ..ClusterSpec::named("app") };
    let mut world = World::of(seed, spec, NODES);
    // Shorter fixed waits keep the runs short: a start of 30 s is then twice the election's wait between the steps of a start.
    world.policy.preferred_patience = Duration::from_millis(250);
    world.policy.promotion_deadline = Duration::from_secs(8);
    world.policy.shrink_after = rng.ms(500, 30_000);
    change(&mut world.policy);
    play(seed, usize::from(members), world, course)
}

fn course(world: &mut World) -> Result<(), String> {
    world.add_client(None, u64::MAX);
    settle(world, Duration::from_secs(60))?;
    let start = if world.rng.chance(30) { Duration::ZERO } else { world.rng.ms(5000, 30_000) };
    let (boot, recovery) = if world.rng.chance(50) { (start, Duration::ZERO) } else { (Duration::ZERO, start) };
    set_start_times(world, boot, recovery);
    if world.rng.chance(70) {
        break_lines(world, start)?
    } else {
        crash_leaders(world, start)?
    }
    set_start_times(world, Duration::ZERO, Duration::ZERO);
    world.copy_time = Duration::ZERO;
    heal(world)
}

fn set_start_times(world: &mut World, boot: Duration, recovery: Duration) {
    world.say(format!("> each start boots for {boot:?} and recovers for {recovery:?}"));
    for machine in &mut world.machines {
        (machine.boot_time, machine.recovery_time) = (boot, recovery);
    }
}

fn break_lines(world: &mut World, start: Duration) -> Result<(), String> {
    world.copy_time = ENDLESS_COPY;
    for _ in 0..1 + world.rng.below(3) {
        break_line(world)?;
        for _ in 0..world.rng.below(3) {
            await_bad_moment(world, start)?;
            break_line(world)?;
        }
        outage_ignores_copy_time::check(world, start)?;
    }
    Ok(())
}

/// The machine of the leader, or during an election of the last one.
fn last_leader(world: &World) -> usize {
    let last = world.cluster().and_then(|cluster| cluster.configs.last());
    last.and_then(|config| (0..NODES).find(|n| crate::world::member_id(*n) == config.leader.member)).unwrap_or(0)
}

fn break_line(world: &mut World) -> Result<(), String> {
    let one = if world.rng.chance(80) { last_leader(world) } else { world.rng.below(NODES as u64) as usize };
    let other = (one + 1 + world.rng.below(NODES as u64 - 1) as usize) % NODES;
    match world.rng.below(6) {
        0 => world.inflict(Fault::CutPostgres(one, other)),
        1 => [Fault::Cut(one, other), Fault::Cut(other, one)].into_iter().for_each(|cut| world.inflict(cut)),
        _ => world.inflict(Fault::CutOff(one)),
    }
    let shortest = if world.rng.chance(50) { 1000 } else { 10_000 };
    let lasts = world.rng.ms(shortest, BREAK_MS_MAX);
    world.run_for(lasts)?;
    world.calm();
    Ok(())
}

/// Waits for a moment, or for a phase of the change of leader that the last fault may cause.
fn await_bad_moment(world: &mut World, start: Duration) -> Result<(), String> {
    let wanted = Phase::ALL[world.rng.below(4) as usize];
    if wanted == Phase::Confirmed {
        let pause = world.rng.ms(0, 3000);
        return world.run_for(pause);
    }
    let rows = world.acknowledged_count();
    let is_reached = |world: &World| world.cluster().is_some_and(|cluster| Phase::of(&cluster.leadership) == wanted);
    let end = world.now + start + Duration::from_secs(5);
    world.run_until(end, |world| is_reached(world) || world.acknowledged_count() > rows + 20)?;
    if is_reached(world) {
        world.count(format!("faults in the phase {wanted:?}"));
    }
    let pause = world.rng.ms(0, 100);
    world.run_for(pause)
}

fn crash_leaders(world: &mut World, start: Duration) -> Result<(), String> {
    world.copy_time = world.rng.ms(0, 20_000);
    for left in (0..1 + world.rng.below(4)).rev() {
        // The leader dies with WAL that no standby has.
        let leader = last_leader(world);
        (0..world.members).filter(|n| *n != leader).for_each(|n| world.inflict(Fault::CutPostgres(leader, n)));
        world.inflict(Fault::WriteBulk(leader));
        world.run_for(Duration::from_millis(100))?;
        world.inflict(Fault::KillPostmaster(leader));
        world.run_for(Duration::from_secs(3))?;
        world.calm();
        if left > 0 && world.rng.chance(40) {
            await_bad_moment(world, start)?;
        } else {
            slow_members_take_no_turns::check(world, start)?;
        }
    }
    Ok(())
}
