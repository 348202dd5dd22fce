//! Runs with gateways. Half of the seeds kill a process in a chosen phase of a planned change, which must end anyway. The others repeat
//! the default runs, those with changing members and the disasters, in which the record must claim no commit that a leader lacks.

use crate::faults::Fault;
use crate::operator;
use crate::rng::Rng;
use crate::run::{self, RunResult, heal, play, settle, shape};
use crate::world::{Event, World};
use pgstead_types::routes::sessions::{Continuity, LeaderPhase};
use pgstead_types::spec::{ClusterSpec, Durability};
use pgstead_types::wait::Wait;
use std::time::Duration;

/// It covers the deadline of a switchover's checkpoint, and the patience for each member of a rolling restart.
const ENDED: Duration = Duration::from_secs(180);

/// `None` stands for the phase in which only standbys are vacated.
const PHASES: [Option<LeaderPhase>; 5] = [
    None,
    Some(LeaderPhase::Announced),
    Some(LeaderPhase::Parking),
    Some(LeaderPhase::Draining),
    Some(LeaderPhase::ListenersFirst),
];

type Course = fn(&mut World) -> Result<(), String>;

pub fn run_sessions_seed(seed: u64) -> RunResult {
    let mut rng = Rng::new(seed ^ 0x5E55);
    let (members, needed) = shape(seed);
    let mut spec = ClusterSpec { members: members as u8, sync_replicas: needed, ..ClusterSpec::named("app") };
    spec.gateway.switchover_patience = Wait(Duration::from_millis(rng.below(4000)));
    match rng.below(5) {
        0 if members > 1 => (spec.sync_replicas, spec.durability) = (None, Durability::Asynchronous),
        1 if members > 1 => spec.durability = Durability::Available,
        _ => {}
    }
    let (mut world, course): (World, Course) = match seed % 8 {
        0 => (operator::world(seed), |world| operator::course(world).and_then(|()| heal(world))),
        2 => (World::of(seed, spec, 6), run::moving_course),
        4 | 6 => (World::of(seed, spec, members.max(3)), run::course),
        _ => (World::of(seed, spec, members.max(3)), course),
    };
    world.policy.shrink_after = rng.ms(500, 30_000);
    let is_upgrade = seed.is_multiple_of(2) && rng.chance(30);
    world.add_gateways(if is_upgrade { rng.ms(0, 10_000) } else { Duration::ZERO });
    play(seed, world.members, world, course)
}

fn course(world: &mut World) -> Result<(), String> {
    world.add_client(None, u64::MAX);
    settle(world, ENDED)?;
    // Without a fault, a planned change keeps every commit, and the record knows that.
    let before = continuity(world).ok_or("the record does not keep sessions")?;
    world.inflict(Fault::Restart);
    world.run_for(Duration::from_secs(1))?;
    settle(world, ENDED)?;
    if continuity(world) != Some(before) {
        return Err(format!("a rolling restart changed the continuity from {before:?} to {:?}", continuity(world)));
    }
    for _ in 0..4 {
        let phase = PHASES[world.rng.below(PHASES.len() as u64) as usize];
        let leader = world.leader().ok_or("the settled cluster has no leader")?;
        let target = (leader + 1) % world.members;
        match phase.is_none() || target == leader {
            true => world.inflict(Fault::Restart),
            false => world.switch_over(crate::world::member_id(target)),
        }
        let is_reached = |world: &World| {
            world.cluster().and_then(|cluster| cluster.planned_change()).is_some_and(|change| change.leader == phase)
        };
        if world.run_until(world.now + Duration::from_secs(10), is_reached)? {
            world.count(format!("killed in the phase {phase:?}"));
            kill_one(world, [leader, target]);
        }
        world.run_for(Duration::from_secs(6))?;
        settle(world, ENDED)?;
    }
    heal(world)
}

fn kill_one(world: &mut World, [leader, target]: [usize; 2]) {
    let n = [world.controller().unwrap_or(leader), leader, target][world.rng.below(3) as usize];
    let (time, closes_connections) = (world.rng.ms(100, 5000), world.rng.chance(50));
    let (fault, end) = match world.rng.below(6) {
        0 => return world.kill_gateway(n, time),
        1 => return world.hang_gateway(n, ENDED),
        2 => (Fault::KillNode { node: n, closes_connections }, Fault::StartNode(n)),
        3 => (Fault::Freeze(n), Fault::Thaw(n)),
        _ => (Fault::KillDaemon(n), Fault::StartDaemon(n)),
    };
    world.inflict(fault);
    world.after(time, Event::Fault(end));
}

fn continuity(world: &World) -> Option<Continuity> {
    Some(world.cluster()?.sessions.as_ref()?.continuity)
}
