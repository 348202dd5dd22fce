//! Runs in which every kind of operation and every chore meet in one world, under all faults. An operator gives random orders, whether or
//! not others are running. When the faults have ended, every operation must end without being cancelled, and the cluster must heal.

mod follow_ups;
mod orders;

pub use orders::Order;

use crate::invariants::unsettled;
use crate::raft::{ModelledRaft, Raft, RealRaft};
use crate::rng::Rng;
use crate::run::{RunResult, draw_cascade_times, heal, play, settle};
use crate::world::{World, node_id};
use follow_ups::Operator;
use pgstead_types::record::{Command, FORM, OperationState, RepositoryRecord};
use pgstead_types::replace_after::ReplaceAfter;
use pgstead_types::spec::{ClusterSpec, Durability};
use pgstead_types::survival::Place;
use pgstead_types::trust::change::TrustChange;
use pgstead_types::{RepositoryId, Secret, Tick, WallTime};
use std::time::Duration;

const NODES: usize = 5;
/// One seed in this many runs the real Raft, which costs several times as much as all the rest.
const REAL_RAFT_EVERY: u64 = 100;
/// It opens a minute after midnight. Each run begins shortly before.
const WINDOW: &str = "daily 00:01-23:59";
const REPOSITORY: &str = "main";
/// The operator looks at the deployment this often.
const LOOK: Duration = Duration::from_millis(250);
/// The time limit for all operations after the faults. Several of them may each wait for a deadline in turn.
const ENDED: Duration = Duration::from_secs(600);

pub fn run_combined_seed(seed: u64) -> RunResult {
    let mut rng = Rng::new(seed ^ 0xC0B1);
    let members = [2, 3, 3, 3, 3, 4][rng.below(6) as usize];
    let spec = ClusterSpec {
        members,
        warm: u8::from(members < 4 && rng.chance(15)),
        durability: match rng.below(10) {
            0 => Durability::Asynchronous,
            1 | 2 => Durability::Available,
            _ => Durability::Strict,
        },
        cascade: crate::cascade::of_seed(seed),
        replace_after: ReplaceAfter(Some(rng.ms(10_000, 15_000))),
        ..ClusterSpec::named("app")
    };
    let raft: Box<dyn Raft> = match seed.is_multiple_of(REAL_RAFT_EVERY) {
        true => Box::new(RealRaft::found(seed, NODES)),
        false => Box::new(ModelledRaft::found(seed, NODES)),
    };
    let mut world = found(raft, seed, spec);
    world.policy.shrink_after = rng.ms(500, 10_000);
    world.policy.home_after = rng.ms(1000, 4000);
    draw_cascade_times(&mut world, &mut rng);
    play(seed, members.into(), world, |world| course(world, seed % 10 == 4))
}

/// A scenario's world, on the real Raft.
pub fn world(spec: ClusterSpec) -> World {
    found(Box::new(RealRaft::found(1, NODES)), 1, spec)
}

/// Founds a deployment with node keys and a repository. Its nodes alternate between two regions.
fn found(mut raft: Box<dyn Raft>, seed: u64, spec: ClusterSpec) -> World {
    let begins = Tick::default() + Rng::new(seed ^ 0x71E).ms(40_000, 60_000);
    while raft.advance(begins) < begins {
        raft.take_changed();
    }
    let place = |n: usize| Place { region: format!("r{}", n % 2 + 1), zone: crate::cascade::zone(n) };
    let spec = ClusterSpec { maintenance_window: Some(WINDOW.into()), ..spec };
    let mut world = World::on(raft, seed, spec, &Vec::from_iter((0..NODES).map(place)));
    (world.is_combined, world.client_pause, world.operation) = (true, 6, 1 << 32);
    let policy = &mut world.policy;
    (policy.early_copy_after, policy.rebuild_pause) = (Duration::from_secs(5), Duration::from_secs(5));
    (policy.checkpoint_deadline, policy.restart_deadline) = (Duration::from_secs(30), Duration::from_secs(30));
    (policy.abandoned_wal_patience, policy.removal_patience) = (Duration::from_secs(20), Duration::from_secs(20));
    let at = WallTime(0);
    let keys = (0..NODES).map(|n| TrustChange::RecordKey { node: node_id(n), root_pem: String::new() });
    for change in keys.chain([TrustChange::EnforceKeys]) {
        world.propose_as_operator(0, Command::Trust { at, change });
    }
    let repository = RepositoryRecord {
        id: RepositoryId::from_u128(1),
        name: REPOSITORY.into(),
        location: Default::default(),
        key: Secret::default(),
        encrypted: false,
        wrapped_key: None,
    };
    world.propose_as_operator(0, Command::AddRepository { at, repository });
    world.start_gateways();
    world
}

fn course(world: &mut World, changes_patience: bool) -> Result<(), String> {
    for home in [None, Some(0)] {
        world.add_client(home, u64::MAX);
    }
    if !world.run_until_state(world.now + ENDED, |world| world.record.has_format(FORM))? {
        return Err("the record does not begin the newest format".into());
    }
    if world.rng.chance(85) {
        settle(world, ENDED)?;
    }
    if changes_patience {
        // The lease of the first choice outlasts the second, until the chore notes its end.
        [8, 3].into_iter().for_each(|seconds| crate::patience::choose(world, Duration::from_secs(seconds)));
    }
    let mut operator = Operator::new(world.rng.chance(40));
    let fault_percent = [0, 40, 40, 80, 80][world.rng.below(5) as usize];
    for _ in 0..2 + world.rng.below(3) {
        if world.rng.chance(fault_percent) {
            world.draw_faults(unsettled(world).is_none());
        }
        for _ in 0..12 + world.rng.below(16) {
            if world.rng.chance(12) {
                let order = Order::draw(&mut world.rng);
                world.give(order);
            }
            operator.look(world, false)?;
            let pause = world.rng.ms(1, 2 * LOOK.as_millis() as u64);
            world.run_for(pause)?;
        }
    }
    world.calm();
    wind_up(world, &mut operator)?;
    world.rolled_back = false;
    heal(world)
}

/// Ends the states that last until an operator ends them, and waits for all operations.
fn wind_up(world: &mut World, operator: &mut Operator) -> Result<(), String> {
    let end = world.now + ENDED;
    // A request from before the end of the faults may still be recorded, so one quiet look proves nothing.
    let mut quiet_looks = 0;
    while quiet_looks < 4 {
        let has_asked = operator.look(world, true)?;
        let left =
            unfinished(world).or_else(|| has_asked.then(|| "the operator's requests change nothing".to_string()));
        quiet_looks = if left.is_some() { 0 } else { quiet_looks + 1 };
        if let Some(why) = left.filter(|_| world.now >= end) {
            return Err(format!("{} s after the faults, {why}; findings: {:?}", ENDED.as_secs(), world.findings));
        }
        world.run_for(LOOK)?;
    }
    Ok(())
}

fn unfinished(world: &World) -> Option<String> {
    let record = &world.record;
    if let Some(running) = record.operations.values().find(|operation| operation.state == OperationState::Running) {
        return Some(format!("an operation {:?} of {} has not ended", running.kind, running.cluster_name));
    }
    if let Some((cluster, activity)) = record.clusters.values().find_map(|it| Some((it, it.activities().next()?))) {
        return Some(format!("{} has the activity {activity:?}", cluster.spec.name));
    }
    match world.newest_controller() {
        None => Some("no node is the controller".into()),
        Some(_) if record.pause.is_some() => Some("the deployment is paused".into()),
        Some(_) if !record.maintenance.is_unused() => {
            Some(format!("a host has not returned: {:?}", record.maintenance))
        }
        Some(_) if record.clusters.len() > 1 => Some("another cluster is left".into()),
        Some(_) if pgstead_core::has_stages_left(record) => Some("the certificates are not at their last stage".into()),
        Some(_) => unsettled(world),
    }
}
