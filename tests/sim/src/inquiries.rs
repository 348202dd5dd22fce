//! Runs in which inquiries keep finding the leader's host silent, beside the usual faults. Many are false alarms, with any choice of
//! witnesses. The real inquiry depends on timing, so no invariant may depend on its truth.

use crate::invariants::unsettled;
use crate::run::{RunResult, heal, play, settle, shape};
use crate::world::{World, member_id, node_id};
use pgstead_core::Silence;
use pgstead_types::Tick;
use pgstead_types::spec::{ClusterSpec, Durability};
use std::collections::BTreeSet;
use std::time::Duration;

const WINDOW_NS: u64 = 200_000_000;

pub fn run_inquiries_seed(seed: u64) -> RunResult {
    let (members, needed) = shape(seed);
    let durability = if seed.is_multiple_of(4) { Durability::Available } else { Durability::Strict };
    let spec = ClusterSpec { members: members as u8, sync_replicas: needed, durability, ..ClusterSpec::named("app") };
    play(seed, members, World::of(seed, spec, members.max(3)), course)
}

fn course(world: &mut World) -> Result<(), String> {
    for home in [None, Some(0), Some(world.members - 1)] {
        world.add_client(home, u64::MAX);
    }
    settle(world, Duration::from_secs(60))?;
    for _ in 0..3 {
        if world.rng.chance(60) {
            let settled = unsettled(world).is_none();
            world.draw_faults(settled);
        }
        for _ in 0..5 {
            let pause = world.rng.ms(200, 3000);
            world.run_for(pause)?;
            inquire(world)?;
        }
    }
    heal(world)
}

fn inquire(world: &mut World) -> Result<(), String> {
    let epoch_of = |world: &World| world.cluster().map(|cluster| cluster.epoch);
    let controller = world.controller().filter(|n| !world.machines[*n].frozen);
    let (Some(controller), Some(leader), Some(epoch)) = (controller, world.leader(), epoch_of(world)) else {
        return Ok(());
    };
    let mut witnesses = BTreeSet::new();
    for n in (0..world.members).filter(|n| *n != leader) {
        if world.rng.chance(85) {
            witnesses.insert((member_id(n), epoch));
        }
    }
    let was_healthy = unsettled(world).is_none();
    world.say(format!("> an inquiry finds {} silent, with {} witnesses", World::member_name(leader), witnesses.len()));
    let since = Tick::from_nanos(world.own(controller).as_nanos().saturating_sub(WINDOW_NS));
    world.on_silence(controller, Silence { node: node_id(leader), since, witnesses });
    world.run_for(Duration::from_millis(50))?;
    if was_healthy && epoch_of(world) > Some(epoch) {
        world.count("healthy leaders deposed by a false alarm");
    }
    Ok(())
}
