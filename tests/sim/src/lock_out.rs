//! Simulates an operator who locks a compromised node out. The host keeps running for a while: its Postgres still replicates and takes
//! clients, and its reports still arrive. The model has no intruder, so the host lies about nothing.

use crate::faults::Fault;
use crate::invariants::unsettled;
use crate::rng::Rng;
use crate::run::{RunResult, heal, play, settle};
use crate::world::{Event, World, member_id, node_id};
use pgstead_types::WallTime;
use pgstead_types::record::Command;
use pgstead_types::spec::{ClusterSpec, Durability};
use pgstead_types::trust::change::TrustChange;
use std::collections::BTreeSet;
use std::time::Duration;

/// Seven nodes keep a Raft quorum without the locked-out one while two more are down, and have room for a new member.
const NODES: usize = 7;
/// How often the operator repeats the request. It is lost if Raft has no quorum, or if the controller dies.
const ASKED_MAX: usize = 30;

impl World {
    /// Cuts node `n` out of Raft, waits for a controller on another node, and records the lock-out there.
    pub fn lock_out(&mut self, n: usize) -> Result<(), String> {
        let is_recorded = |world: &World| world.record.is_locked_out(node_id(n));
        let is_led_by_another = |world: &World| world.newest_controller().is_some_and(|controller| controller != n);
        for _ in 0..ASKED_MAX {
            for other in (0..self.machines.len()).filter(|other| *other != n) {
                self.raft.cut(n, other);
                self.raft.cut(other, n);
            }
            if self.run_until(self.now + Duration::from_secs(5), is_led_by_another)? {
                let change = TrustChange::LockOut { node: node_id(n), denied: BTreeSet::new() };
                self.propose(Command::Trust { at: WallTime(self.now.as_millis() as i64), change });
            }
            if self.run_until(self.now + Duration::from_secs(3), is_recorded)? {
                self.count("nodes locked out");
                return Ok(());
            }
        }
        Err(format!("the lock-out of n{} is not recorded", n + 1))
    }
}

pub fn run_lock_out_seed(seed: u64) -> RunResult {
    let mut rng = Rng::new(seed ^ 0x10C0);
    let spec = match rng.below(5) {
        0 => ClusterSpec { members: 5, sync_replicas: Some(2), ..ClusterSpec::named("app") },
        1 => ClusterSpec { members: 3, durability: Durability::Asynchronous, ..ClusterSpec::named("app") },
        _ => ClusterSpec { members: 3, ..ClusterSpec::named("app") },
    };
    let members = usize::from(spec.members);
    let mut world = World::of(seed, spec, NODES);
    world.policy.shrink_after = rng.ms(500, 30_000);
    play(seed, members, world, course)
}

fn course(world: &mut World) -> Result<(), String> {
    settle(world, Duration::from_secs(60))?;
    let leader = world.leader().ok_or("the cluster has no leader")?;
    let standbys: Vec<usize> = world.member_machines().into_iter().filter(|n| *n != leader).collect();
    let standby = standbys[world.rng.below(standbys.len() as u64) as usize];
    let compromised = if world.rng.chance(45) { leader } else { standby };
    for home in [None, Some(compromised)] {
        world.add_client(home, u64::MAX);
    }
    let has_random_faults = world.rng.chance(35);
    if has_random_faults {
        // No fault destroys data, because the lock-out already takes one copy away.
        world.draw_faults(false);
    } else if world.rng.chance(70) {
        lose_leader_while_one_standby_is_ahead(world, leader, standby, &standbys);
    }
    let pause = world.rng.ms(500, 5000);
    world.run_for(pause)?;
    world.lock_out(compromised)?;
    let running = world.rng.ms(0, 25_000);
    world.run_for(running)?;
    world.lose_host(compromised, false);
    world.calm();
    let is_settled = |world: &World| unsettled(world).is_none();
    if has_random_faults && !world.run_until(world.now + Duration::from_secs(120), is_settled)? {
        force_if_stopped(world);
    }
    heal(world)?;
    match world.cluster().is_some_and(|cluster| cluster.members.contains_key(&member_id(compromised))) {
        true => Err(format!("app-{} is still a member", compromised + 1)),
        false => Ok(()),
    }
}

/// Only as few standbys as a commit needs receive the leader's last WAL, `ahead` among them. Then the leader dies for a while.
fn lose_leader_while_one_standby_is_ahead(world: &mut World, leader: usize, ahead: usize, standbys: &[usize]) {
    let needed = world.cluster().map_or(1, |cluster| usize::from(cluster.spec.needed()).max(1));
    let (dies, away) = (world.rng.ms(200, 3000), world.rng.ms(3000, 20_000));
    for behind in standbys.iter().copied().filter(|n| *n != ahead).skip(needed - 1) {
        world.inflict(Fault::CutPostgres(leader, behind));
        world.after(dies + away, Event::Fault(Fault::JoinPostgres(leader, behind)));
    }
    world.after(dies, Event::Fault(Fault::KillNode { node: leader, closes_connections: true }));
    world.after(dies + away, Event::Fault(Fault::StartNode(leader)));
}

/// Random faults can leave a state in which only the locked-out member could have elected a leader, such as a degraded sync set.
/// The operator then forces a failover, which the controller refuses wherever an ordinary election could succeed.
fn force_if_stopped(world: &mut World) {
    if world.cluster().is_some_and(|cluster| !cluster.is_confirmed()) {
        let _ = world.member_machines().into_iter().any(|to| world.force(to).is_ok());
    }
}
