//! Runs in which an operator starts operations while standbys are lost for good. No operation may keep the lost members from being
//! replaced, and every operation must end without the lost hosts.

use crate::faults::Fault;
use crate::invariants::final_state;
use crate::rng::Rng;
use crate::run::{RunResult, play, settle};
use crate::world::{CLUSTER, World, member_id};
use pgstead_types::WallTime;
use pgstead_types::record::{ClusterChange, ClusterRecord, Deleted, OperationState, Standing};
use pgstead_types::replace_after::ReplaceAfter;
use pgstead_types::spec::{Cascade, ClusterSpec, Durability};
use std::time::Duration;

/// With seven nodes, three can be lost while the others keep a quorum and have room for four members.
const NODES: usize = 7;
/// The time limit for healing. It covers the deadline of a switchover, and two rounds of replacements.
const HEALED: Duration = Duration::from_secs(500);
/// A switchover that is scheduled this far ahead stays pending for the whole run.
const FAR_AHEAD: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Copy, Debug)]
enum Operation {
    MoreAcknowledgements,
    Available,
    Cascade,
    Settings,
    SettingsWithRestart,
    FewerMembers,
    MoreMembers,
    Restart,
    Switchover,
    ScheduledSwitchover,
    ScheduledSwitchoverToLost,
    Move,
    Asynchronous,
    RollBack,
    DeleteAndUndelete,
}

const OPERATIONS: [Operation; 15] = [
    Operation::MoreAcknowledgements,
    Operation::Available,
    Operation::Cascade,
    Operation::Settings,
    Operation::SettingsWithRestart,
    Operation::FewerMembers,
    Operation::MoreMembers,
    Operation::Restart,
    Operation::Switchover,
    Operation::ScheduledSwitchover,
    Operation::ScheduledSwitchoverToLost,
    Operation::Move,
    Operation::Asynchronous,
    Operation::RollBack,
    Operation::DeleteAndUndelete,
];

/// Runs one seed, in which the operator starts an operation while hosts are lost. Consecutive seeds go through the operations in rounds:
/// first both standbys are lost, then a new member is lost as well, and then only one standby is lost.
pub fn run_pending_seed(seed: u64) -> RunResult {
    let mut rng = Rng::new(seed ^ 0x9E4D);
    let spec = ClusterSpec { replace_after: ReplaceAfter(Some(rng.ms(10_000, 20_000))), ..ClusterSpec::named("app") };
    let mut world = World::of(seed, spec, NODES);
    world.policy.shrink_after = rng.ms(500, 30_000);
    let (round, first) = (seed / OPERATIONS.len() as u64, OPERATIONS[seed as usize % OPERATIONS.len()]);
    play(seed, 3, world, |world| course(world, first, round))
}

fn course(world: &mut World, first: Operation, round: u64) -> Result<(), String> {
    world.add_client(None, u64::MAX);
    settle(world, Duration::from_secs(60))?;
    let leader = world.leader().ok_or("nobody leads")?;
    let mut lost: Vec<usize> = world.member_machines().into_iter().filter(|n| *n != leader).collect();
    if round % 3 == 2 {
        lost.truncate(1);
    }
    for n in &lost {
        let closes_connections = world.rng.chance(60);
        world.lose_host(*n, closes_connections);
    }
    // Wait until the remaining nodes have elected a controller.
    world.run_for(Duration::from_secs(6))?;
    start(world, first, lost[0])?;
    if round % 3 == 1 {
        lose_a_new_member(world)?;
    }
    for _ in 0..world.rng.below(3) {
        let pause = world.rng.ms(500, 20_000);
        world.run_for(pause)?;
        let next = OPERATIONS[world.rng.below(OPERATIONS.len() as u64) as usize];
        start(world, next, lost[0])?;
    }
    world.run_for(Duration::from_secs(1))?;
    settle(world, HEALED)?;
    if world.cluster().is_some_and(|cluster| cluster.planned.scheduled.is_some()) {
        world.cancel()?;
    }
    let before = world.acknowledged_rows().count();
    let end = world.now + Duration::from_secs(20);
    if !world.run_until(end, |world| world.acknowledged_rows().count() > before + 5)? {
        return Err("no row is acknowledged although every lost member was replaced".into());
    }
    world.clients.iter_mut().for_each(|client| client.to_write = 0);
    world.run_for(Duration::from_secs(3))?;
    let mut operations = world.record.operations.values().filter(|operation| operation.cluster == CLUSTER);
    match operations.find(|operation| operation.state == OperationState::Running).cloned() {
        Some(operation) => Err(format!("an operation of kind {:?} has not ended", operation.kind)),
        None => final_state(world),
    }
}

/// Requests an operation. The record refuses some operations in some states, which is not a failure.
fn start(world: &mut World, operation: Operation, lost: usize) -> Result<(), String> {
    world.say(format!("> {operation:?}"));
    match operation {
        Operation::MoreAcknowledgements => {
            world.inflict(Fault::ChangeSpec { needed: 2, durability: Durability::Strict });
        }
        Operation::Available => world.inflict(Fault::ChangeSpec { needed: 1, durability: Durability::Available }),
        Operation::Cascade => world.inflict(Fault::ChangeCascade(Cascade::Zone)),
        Operation::Settings => world.ask_max_connections(150, false),
        Operation::SettingsWithRestart => world.ask_max_connections(200, true),
        Operation::FewerMembers => _ = world.ask_members(2, Some(1)),
        Operation::MoreMembers => _ = world.ask_members(4, None),
        Operation::Restart => world.inflict(Fault::Restart),
        Operation::Switchover => {
            let operation = world.next_operation();
            world.request(ClusterChange::RequestSwitchover { operation, to: member_id(lost) });
        }
        Operation::ScheduledSwitchover => world.schedule(None, FAR_AHEAD, FAR_AHEAD * 2)?,
        Operation::ScheduledSwitchoverToLost => world.schedule(Some(lost), FAR_AHEAD, FAR_AHEAD * 2)?,
        Operation::Move => _ = world.move_member(lost),
        Operation::Asynchronous => world.inflict(Fault::ChangeSpec { needed: 0, durability: Durability::Asynchronous }),
        Operation::RollBack => {
            world.inflict(Fault::RollBack);
            world.run_for(Duration::from_secs(40))?;
            world.inflict(Fault::UndoRollback);
        }
        Operation::DeleteAndUndelete => delete_and_undelete(world)?,
    }
    Ok(())
}

/// The host of a joining member is lost for good, before or after the member has caught up.
fn lose_a_new_member(world: &mut World) -> Result<(), String> {
    let joining = |world: &World| {
        let cluster = world.cluster()?;
        let is_joining =
            |n: &usize| cluster.members.get(&member_id(*n)).is_some_and(|it| it.standing == Standing::Joining);
        (0..NODES).find(is_joining)
    };
    let end = world.now + HEALED;
    world.run_until(end, |world| joining(world).is_some())?;
    let pause = world.rng.ms(0, 8000);
    world.run_for(pause)?;
    if let Some(n) = joining(world) {
        world.lose_host(n, true);
    }
    Ok(())
}

/// Deletes and undeletes the cluster, if `k` = 1 and only one standby is lost. With fewer standbys, no new epoch could be confirmed.
fn delete_and_undelete(world: &mut World) -> Result<(), String> {
    let can_confirm = |cluster: &ClusterRecord| cluster.spec.members == 3 && cluster.spec.needed() == 1;
    if world.lost_hosts.len() > 1 || !world.cluster().is_some_and(can_confirm) {
        return Ok(());
    }
    let deleted = Deleted::new(world.next_operation(), WallTime(0), FAR_AHEAD);
    let operation = world.next_operation();
    world.request(ClusterChange::DeleteForNow { operation, deleted });
    world.run_for(Duration::from_secs(5))?;
    let operation = world.next_operation();
    world.request(ClusterChange::Undelete { operation });
    Ok(())
}
