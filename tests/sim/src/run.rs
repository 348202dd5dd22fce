//! Runs one seed: creates a cluster, injects rounds of faults, then ends them all and requires the cluster to heal.

use crate::faults::Fault;
use crate::invariants::{final_state, lost_rows, unsettled};
use crate::machine::Machine;
use crate::operator;
use crate::rng::Rng;
use crate::world::{Event, World};
use pgstead_types::WallTime;
use pgstead_types::record::{ClusterChange, Deleted, Lifecycle};
use pgstead_types::spec::{ClusterSpec, Durability};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

/// The limits on simulated time for settling and healing. A base backup takes up to 2 s, and a failed step is retried after 0.3 s.
/// The longest deadline that a healing cluster may wait for is a switchover's checkpoint (120 s).
const SETTLE: Duration = Duration::from_secs(60);
const HEAL: Duration = Duration::from_secs(180);
/// How often the operator repeats a request. A request is lost if there is no Raft leader, or if that leader dies.
const ASKED_MAX: usize = 20;

pub struct RunResult {
    pub seed: u64,
    pub members: usize,
    pub transcript: Vec<String>,
    pub counts: BTreeMap<String, u64>,
    pub acknowledged: usize,
    pub epochs: u64,
    pub changed_leader: bool,
    pub failure: Option<String>,
}

/// The number of members and `k` for a seed. Most seeds have three members and `k` = 1.
pub fn shape(seed: u64) -> (usize, Option<u8>) {
    match Rng::new(seed ^ 0x5AAD).below(10) {
        0 => (1, None),
        1 | 2 => (2, None),
        3 | 4 => (5, Some(2)),
        _ => (3, None),
    }
}

/// Whether a seed's cluster is asynchronous. A fifth of those with several members are.
fn is_asynchronous(seed: u64, members: usize) -> bool {
    members > 1 && Rng::new(seed ^ 0xA5).below(10) < 2
}

pub fn run_seed(seed: u64) -> RunResult {
    let (members, needed) = shape(seed);
    let mut spec = ClusterSpec { members: members as u8, sync_replicas: needed, ..ClusterSpec::named("app") };
    if is_asynchronous(seed, members) {
        (spec.sync_replicas, spec.durability) = (None, Durability::Asynchronous);
    }
    spec.cascade = crate::cascade::of_seed(seed);
    let forced = operator::is_forced(seed);
    let mut world = if forced { operator::world(seed) } else { World::of(seed, spec, members.max(3)) };
    // `shrink_after` varies widely, so that some runs drop a standby from the sync set in every outage, and others never do.
    let mut times = Rng::new(seed ^ 0x5E7);
    world.policy.shrink_after = times.ms(500, 30_000);
    world.policy.degrade_after = world.policy.cut_patience + times.ms(100, 5000);
    draw_cascade_times(&mut world, &mut times);
    let members = world.members;
    if world.asynchronous {
        world.count("asynchronous clusters");
    }
    play(seed, members, world, |world| match forced {
        true => operator::course(world).and_then(|()| heal(world)),
        false => course(world),
    })
}

pub(crate) fn draw_cascade_times(world: &mut World, times: &mut Rng) {
    world.policy.cascade_after = times.ms(200, 4000);
    world.policy.cascade_patience = times.ms(500, 5000);
    world.policy.cascade_pause = times.ms(1000, 20_000);
}

/// Runs a seed with more nodes than members, in which the operator keeps changing the number of members.
pub fn run_moving_seed(seed: u64) -> RunResult {
    let mut rng = Rng::new(seed ^ 0x30_7E);
    let (members, nodes) = (1 + rng.below(5) as usize, 5 + rng.below(3) as usize);
    let mut spec = ClusterSpec { members: members as u8, ..ClusterSpec::named("app") };
    if is_asynchronous(seed, members) {
        spec.durability = Durability::Asynchronous;
    }
    spec.cascade = crate::cascade::of_seed(seed);
    let mut world = World::of(seed, spec, nodes);
    world.policy.shrink_after = rng.ms(500, 30_000);
    draw_cascade_times(&mut world, &mut rng);
    play(seed, members, world, moving_course)
}

pub(crate) fn play(
    seed: u64,
    members: usize,
    mut world: World,
    run: impl Fn(&mut World) -> Result<(), String>,
) -> RunResult {
    let failure = match catch_unwind(AssertUnwindSafe(|| run(&mut world))) {
        Ok(ended) => ended.err(),
        Err(panic) => Some(format!("panicked: {}", text_of(&*panic))),
    };
    let acknowledged = world.acknowledged_rows().count();
    let (epochs, changed_leader) = (world.checks.noted_epoch.0, world.checks.changed_leader);
    let World { transcript, counts, .. } = world;
    RunResult { seed, members, transcript, counts, acknowledged, epochs, changed_leader, failure }
}

fn text_of(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|text| text.to_string())).unwrap_or_default()
}

/// Ends all faults, and requires that the cluster heals and acknowledges writes again.
pub(crate) fn heal(world: &mut World) -> Result<(), String> {
    world.calm();
    if world.rolled_back {
        stay(world)?;
    }
    let end = world.now + HEAL;
    let waits = |world: &World| unsettled(world).is_none() || world.manual_switchover_target().is_some();
    if world.run_until_state(end, waits)?
        && let Some(to) = world.manual_switchover_target()
    {
        world.switch_over(to);
    }
    settle(world, HEAL)?;
    let (before, counted) = (world.acknowledged_rows().count(), world.acknowledged_count());
    let end = world.now + Duration::from_secs(20);
    let writes =
        |world: &World| world.acknowledged_count() > counted + 5 && world.acknowledged_rows().count() > before + 5;
    if !world.run_until(end, writes)? {
        return Err("no row is acknowledged in the healed world".into());
    }
    for client in &mut world.clients {
        client.to_write = 0;
    }
    world.run_for(Duration::from_secs(3))?;
    // An operator's request that was made without a Raft quorum may have been recorded only now, so the simulation waits again until the
    // cluster matches its spec.
    settle(world, HEAL)?;
    // In an asynchronous cluster, a streaming standby may need a little longer to receive the last rows.
    let end = world.now + Duration::from_secs(3);
    world.run_until(end, |world| world.member_machines().into_iter().all(|n| lost_rows(world, n).is_empty()))?;
    final_state(world)
}

/// Undoes a rollback: waits for pending requests to be recorded, then repeats the deletion of the replacement cluster until it is recorded.
fn stay(world: &mut World) -> Result<(), String> {
    for _ in 0..ASKED_MAX {
        world.run_for(Duration::from_secs(5))?;
        if !world.undo_rollback() {
            return Ok(());
        }
    }
    Err("what was to take the cluster's place is not deleted in a sound world".into())
}

pub(crate) fn course(world: &mut World) -> Result<(), String> {
    for home in [None, Some(0), Some(world.members - 1)] {
        world.add_client(home, u64::MAX);
    }
    // Some links get extra latency, so that one standby can lack a commit that another has just acknowledged.
    for from in 0..world.members {
        for to in (0..world.members).filter(|to| *to != from) {
            if world.rng.chance(30) {
                let far = 1 + world.rng.below(80);
                world.far_ms.insert((from, to), far);
            }
        }
    }
    // Faults may begin while the cluster is being created, but not before it is recorded. An operator would simply repeat a lost request.
    if !world.run_until(world.now + SETTLE, |world| world.cluster().is_some())? {
        return Err("the cluster is not recorded in a sound world".into());
    }
    if world.rng.chance(80) {
        settle(world, SETTLE)?;
    }
    let rounds = 1 + world.rng.below(4);
    for _ in 0..rounds {
        let settled = unsettled(world).is_none();
        world.draw_faults(settled);
        world.run_for(Duration::from_secs(4))?;
        // Half of the rounds of faults begin before the cluster has recovered from the previous round.
        let pause = if world.rng.chance(50) { world.rng.ms(0, 1000) } else { world.rng.ms(2000, 12_000) };
        world.run_for(pause)?;
    }
    heal(world)?;
    if world.rng.chance(20) {
        if world.rng.chance(50) {
            undelete(world)?;
        }
        delete(world)?;
    }
    Ok(())
}

pub(crate) fn moving_course(world: &mut World) -> Result<(), String> {
    for home in [None, Some(0)] {
        world.add_client(home, u64::MAX);
    }
    settle(world, SETTLE)?;
    let rounds = 2 + world.rng.below(4);
    for _ in 0..rounds {
        // The cluster keeps at least two members while faults destroy data, because a single copy would be lost.
        let members = 2 + world.rng.below(world.machines.len() as u64 - 1) as usize;
        // The simulated operator does not repeat a change of the number of members that is refused for lack of a controller or a leader.
        let _ = world.ask_members(members, None);
        if world.later.chance(40) {
            let machines = world.member_machines();
            let from = world.later.below(machines.len().max(1) as u64) as usize;
            // The record refuses to move a leader, or any member while others are joining or leaving.
            let _ = machines.get(from).map(|from| world.move_member(*from));
        }
        let pause = world.rng.ms(0, 4000);
        world.run_for(pause)?;
        if world.rng.chance(70) {
            let settled = unsettled(world).is_none();
            world.draw_faults(settled);
        }
        let pause = world.rng.ms(500, 8000);
        world.run_for(pause)?;
    }
    heal(world)?;
    // The healed cluster shrinks to one member and grows again.
    for members in [1, 2] {
        let asked = world.ask_members(members, None);
        asked.map_err(|why| format!("{members} members were asked for in the healed world: {why}"))?;
        world.run_for(Duration::from_secs(1))?;
        settle(world, HEAL)?;
        final_state(world)?;
    }
    if world.rng.chance(20) {
        delete(world)?;
    }
    Ok(())
}

/// Deletes and undeletes the cluster, before or after its members have stopped, while a daemon dies. The cluster must come back unchanged.
fn undelete(world: &mut World) -> Result<(), String> {
    world.say("> the cluster is deleted for now");
    let (operation, removal) = (world.next_operation(), world.next_operation());
    let deleted = Deleted::new(removal, WallTime(0), Duration::from_secs(24 * 3600));
    if !world.request(ClusterChange::DeleteForNow { operation, deleted }) {
        return Err("no node is the controller in the healed world".into());
    }
    let (gone, back) = (world.rng.ms(1, 60), world.rng.ms(500, 3000));
    let node = world.rng.below(world.machines.len() as u64) as usize;
    world.after(gone, Event::Fault(Fault::KillDaemon(node)));
    world.after(gone + back, Event::Fault(Fault::StartDaemon(node)));
    let pause = world.rng.ms(1, 20_000);
    let until = world.now + pause;
    world.run_until(until, |_| false)?;
    let is_active = |world: &World| world.cluster().is_some_and(|cluster| cluster.lifecycle == Lifecycle::Active);
    if is_active(world) {
        // The deletion was never recorded, because the node that received the request died.
        return settle(world, SETTLE);
    }
    world.say("> and asked back");
    let back = world.next_operation();
    let mut asked = 0;
    while !is_active(world) && asked < 10 {
        world.request(ClusterChange::Undelete { operation: back });
        let end = world.now + Duration::from_secs(5);
        world.run_until(end, is_active)?;
        asked += 1;
    }
    world.count("clusters given back");
    settle(world, SETTLE)?;
    final_state(world)
}

/// Deletes the cluster for good while a daemon dies. No volume or process may remain.
fn delete(world: &mut World) -> Result<(), String> {
    let operation = world.next_operation();
    world.say("> the cluster is deleted");
    let ask = |world: &mut World| world.request(pgstead_types::record::ClusterChange::RequestDelete { operation });
    if !ask(world) {
        return Err("no node is the controller in the healed world".into());
    }
    let (gone, back) = (world.rng.ms(1, 60), world.rng.ms(500, 3000));
    let node = world.rng.below(world.machines.len() as u64) as usize;
    world.after(gone, Event::Fault(Fault::KillDaemon(node)));
    world.after(gone + back, Event::Fault(Fault::StartDaemon(node)));
    let left = |world: &World| {
        let has = |machine: &&Machine| machine.has_volume() || machine.run.is_some();
        let folders: Vec<_> = world.machines.iter().filter(has).map(|machine| machine.name.clone()).collect();
        (world.cluster().is_some(), folders)
    };
    // The operator repeats the request if the node that received it died before recording it.
    let is_known = |world: &World| world.cluster().is_none_or(|cluster| cluster.lifecycle != Lifecycle::Active);
    let mut asked_again = 0;
    while !world.run_until(world.now + Duration::from_secs(5), is_known)? && asked_again < 5 {
        ask(world);
        asked_again += 1;
    }
    let end = world.now + SETTLE;
    match world.run_until(end, |world| left(world) == (false, vec![]))? {
        true => Ok(()),
        false => Err(format!("the deleted cluster is still there (recorded, members): {:?}", left(world))),
    }
}

/// Runs until the cluster matches its spec. Fails if that takes longer than `limit`.
pub fn settle(world: &mut World, limit: Duration) -> Result<(), String> {
    let end = world.now + limit;
    if world.run_until_state(end, |world| unsettled(world).is_none())? {
        return Ok(());
    }
    let why = unsettled(world).unwrap_or_default();
    Err(format!("not settled after {} s: {why}; findings: {:?}", limit.as_secs(), world.findings))
}
