//! Simulates readers and warm standbys: their number changes under faults, and they replace the members of lost hosts.

use crate::invariants::unsettled;
use crate::rng::Rng;
use crate::run::{RunResult, heal, play, settle};
use crate::world::{World, member_id};
use pgstead_types::WallTime;
use pgstead_types::record::{ClusterChange, ClusterRecord, Command, Duty, ExtraStep};
use pgstead_types::replace_after::ReplaceAfter;
use pgstead_types::spec::{ClusterSpec, Durability};
use std::time::Duration;

const NODES: usize = 7;
const SETTLED: Duration = Duration::from_secs(300);
const REPLACE_AFTER: Duration = Duration::from_secs(45);
const EARLY_COPY_AFTER: Duration = Duration::from_secs(15);

/// A script's world of five nodes whose record knows extra standbys. `keys` are pairs of a key of the spec and its value.
pub fn world_with(keys: &[&str]) -> Option<World> {
    let mut spec = ClusterSpec::named("app");
    for pair in keys.chunks(2) {
        match *pair {
            ["members", count] => spec.members = count.parse().ok()?,
            ["warm", count] => spec.warm = count.parse().ok()?,
            ["replace_after", time] => spec.replace_after = time.parse().ok()?,
            ["sleep_after", time] => spec.sleep_after = time.parse().ok()?,
            ["early_copies", value] => spec.early_copies = value.parse().ok()?,
            _ => return None,
        }
    }
    let mut world = World::of(1, spec, 5);
    world.run_until(world.now + SETTLED, |world| world.cluster().is_some()).ok()?;
    world.propose(Command::BeginFleet { at: WallTime(0) });
    Some(world)
}

/// Describes how the extra standbys differ from those that are wanted.
pub fn missing(world: &World) -> Option<String> {
    let cluster = world.cluster()?;
    let present = [Duty::Reader, Duty::Warm].map(|duty| cluster.members_with(duty).count());
    let wanted = [cluster.extras.readers, cluster.spec.warm].map(usize::from);
    let is_changing =
        cluster.members.values().any(|one| cluster.is_extra(one.id) && one.standing != Default::default());
    (present != wanted || is_changing)
        .then(|| format!("the readers and warm standbys are {present:?}, expected {wanted:?} settled ones"))
}

pub fn run_extras_seed(seed: u64) -> RunResult {
    let mut rng = Rng::new(seed ^ 0x3A53);
    let members = 2 + rng.below(2) as usize;
    let spec = ClusterSpec {
        members: members as u8,
        warm: u8::from(members == 2 || rng.chance(50)),
        durability: if rng.chance(20) { Durability::Asynchronous } else { Durability::Strict },
        cascade: crate::cascade::of_seed(seed),
        replace_after: ReplaceAfter(Some(REPLACE_AFTER)),
        ..ClusterSpec::named("app")
    };
    let mut world = World::of(seed, spec, NODES);
    (world.policy.shrink_after, world.policy.early_copy_after) = (rng.ms(500, 12_000), EARLY_COPY_AFTER);
    play(seed, members, world, |world| {
        for home in [None, Some(0)] {
            world.add_client(home, u64::MAX);
        }
        world.add_gateways(Duration::from_secs(1));
        world.run_until(world.now + SETTLED, |world| world.cluster().is_some())?;
        world.propose(Command::BeginFleet { at: WallTime(0) });
        settle(world, SETTLED)?;
        if seed.is_multiple_of(2) {
            change_under_faults(world)?
        } else {
            lose_a_host(world)?
        }
        heal(world)
    })
}

fn want_readers(world: &mut World, most: u64) {
    let step = ExtraStep::WantReaders { count: world.rng.below(most + 1) as u8, why: "the load has changed".into() };
    world.request(ClusterChange::Extra { step });
}

fn change_under_faults(world: &mut World) -> Result<(), String> {
    for _ in 0..2 + world.rng.below(3) {
        want_readers(world, 2);
        let pause = world.rng.ms(50, 5000);
        world.run_for(pause)?;
        if world.rng.chance(30) {
            let machines = world.member_machines();
            let from = machines[world.rng.below(machines.len() as u64) as usize];
            // The record refuses to move a leader.
            let _ = world.move_member(from);
        }
        world.draw_faults(unsettled(world).is_none());
        let pause = world.rng.ms(4000, 12_000);
        world.run_for(pause)?;
    }
    Ok(())
}

/// The host returns before `replace_after`, or only after its member was replaced. A full member's successor is never copied that late.
fn lose_a_host(world: &mut World) -> Result<(), String> {
    want_readers(world, 1);
    world.run_for(Duration::from_secs(1))?;
    settle(world, SETTLED)?;
    let machines = world.member_machines();
    let lost = machines[world.rng.below(machines.len() as u64) as usize];
    world.lose_host(lost, true);
    world.run_for(REPLACE_AFTER - Duration::from_secs(5))?;
    if !world.cluster().is_some_and(ClusterRecord::is_confirmed) {
        return Err("no extra standby has filled in, so clients wait until the lost member is replaced".to_string());
    }
    if world.rng.chance(70) {
        let ahead_of_need: Vec<_> = world.member_machines().into_iter().map(member_id).collect();
        settle(world, SETTLED)?;
        let cluster = world.cluster().ok_or("the cluster is gone")?;
        if let Some(late) = cluster.full_members().find(|member| !ahead_of_need.contains(&member.id)) {
            return Err(format!("{} was copied only when it was needed", late.name));
        }
        world.count("members replaced ahead of need");
    }
    world.find_hosts();
    Ok(())
}
