//! Simulates hosts that are lost for good, so that their members are replaced. In these runs some or all standbys are lost,
//! one after another. The hosts return only when the cluster is complete without them.

use crate::faults::Fault;
use crate::invariants::final_state;
use crate::rng::Rng;
use crate::run::{RunResult, play, settle};
use crate::world::{Event, World};
use pgstead_types::replace_after::ReplaceAfter;
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;

/// Seven nodes keep a Raft quorum when three of them are lost.
const NODES: usize = 7;
/// The time limit for replacing all lost members: waiting for them, copying their successors, and seeing those healthy for a while.
const REPLACED: Duration = Duration::from_secs(300);

impl World {
    /// Kills a host that stays down when the faults end, until `find_hosts` restarts it.
    pub fn lose_host(&mut self, n: usize, closes_connections: bool) {
        self.lost_hosts.insert(n);
        self.inflict(Fault::KillNode { node: n, closes_connections });
    }
    pub fn find_hosts(&mut self) {
        for n in std::mem::take(&mut self.lost_hosts) {
            self.inflict(Fault::StartNode(n));
        }
    }
}

pub fn run_lost_seed(seed: u64) -> RunResult {
    let mut rng = Rng::new(seed ^ 0x1057);
    let members = 3 + rng.below(2) as usize;
    let needed = 1 + rng.below(members as u64 - 1) as u8;
    let spec = ClusterSpec {
        members: members as u8,
        sync_replicas: Some(needed),
        replace_after: ReplaceAfter(Some(rng.ms(10_000, 20_000))),
        ..ClusterSpec::named("app")
    };
    let mut world = World::of(seed, spec, NODES);
    world.policy.shrink_after = rng.ms(500, 30_000);
    play(seed, members, world, course)
}

fn course(world: &mut World) -> Result<(), String> {
    for home in [None, Some(0)] {
        world.add_client(home, u64::MAX);
    }
    settle(world, Duration::from_secs(60))?;
    let leader = world.leader().ok_or("nobody leads")?;
    let standbys: Vec<usize> = world.member_machines().into_iter().filter(|n| *n != leader).collect();
    // The next standby is lost before, during or long after the replacement of the first.
    let apart = [500, 15_000, 40_000][world.rng.below(3) as usize];
    let first = world.rng.below(standbys.len() as u64) as usize;
    let count = 1 + world.rng.below(standbys.len() as u64) as usize;
    for place in 0..count {
        let closes_connections = world.rng.chance(60);
        let lost = standbys[(first + place) % standbys.len()];
        // The simulation does not kill a standby's host if that member has become the leader, because it may then have the only copy of
        // some commits.
        if world.leader() != Some(lost) {
            world.lose_host(lost, closes_connections);
        }
        let pause = world.rng.ms(0, apart);
        world.run_for(pause)?;
    }
    // While standbys are lost, the simulation may kill a daemon but never the leader's Postgres. Too few standbys would be left to confirm
    // a new epoch, so no lost member would be replaced.
    if world.rng.below(4) == 1 {
        let node = world.controller().unwrap_or(leader);
        let back = world.rng.ms(500, 3000);
        world.inflict(Fault::KillDaemon(node));
        world.after(back, Event::Fault(Fault::StartDaemon(node)));
    }
    settle(world, REPLACED)?;
    final_state(world)?;
    let before = world.acknowledged_rows().count();
    let end = world.now + Duration::from_secs(20);
    if !world.run_until(end, |world| world.acknowledged_rows().count() > before + 5)? {
        return Err("no row is acknowledged though everybody lost was replaced".into());
    }
    world.find_hosts();
    world.run_for(Duration::from_secs(5))?;
    world.clients.iter_mut().for_each(|client| client.to_write = 0);
    world.run_for(Duration::from_secs(3))?;
    settle(world, REPLACED)?;
    final_state(world)
}
