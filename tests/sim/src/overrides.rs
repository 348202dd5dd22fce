//! Simulates `ALTER SYSTEM` emptying a leader's `synchronous_standby_names`, and the daemon's repair.
//! Only the `--overrides` runs draw this fault, so that the other runs keep their random draws.

use crate::faults::Fault;
use crate::invariants::Window;
use crate::machine::SyncNames;
use crate::rng::Rng;
use crate::run::{RunResult, heal, play, settle, shape};
use crate::world::{Event, World, member_id};
use pgstead_types::record::ClusterRecord;
use pgstead_types::settings::{Overrides, OverridesSeen};
use pgstead_types::spec::{ClusterSpec, Durability};
use std::time::Duration;

const SETTLE: Duration = Duration::from_secs(60);

impl World {
    /// Empties the confirmed leader's sync set, if its commits wait for standbys. Its daemon is not notified.
    pub fn override_sync_set(&mut self) -> Option<usize> {
        let epoch = self.cluster().filter(|cluster| cluster.is_confirmed())?.epoch;
        let leader = self.leader()?;
        let machine = &mut self.machines[leader];
        let run = machine.run.as_mut().filter(|run| run.takes_writes() && run.serving == Some(epoch))?;
        if !matches!(run.sync, SyncNames::Set(_)) || run.hung || machine.frozen {
            return None;
        }
        (run.overridden, machine.disk.overridden) = (true, true);
        self.checks.windows.entry(epoch).or_insert(Window { leader, rows: Vec::new() });
        self.count("sync sets overridden");
        self.say(format!("fault     ALTER SYSTEM empties the sync set of {}", World::member_name(leader)));
        self.release(leader);
        Some(leader)
    }

    /// The daemon empties `postgresql.auto.conf`. Postgres keeps using the empty sync set until the daemon has loaded the real one.
    pub(crate) fn remove_override(&mut self, n: usize) {
        let machine = &mut self.machines[n];
        if !std::mem::take(&mut machine.disk.overridden) {
            return;
        }
        machine.disk.notes.overrides += 1;
        if let Some(run) = machine.run.as_mut().filter(|run| run.overridden) {
            run.overridden = false;
            run.sync_before.push(SyncNames::Alone);
        }
    }

    pub(crate) fn overrides_seen(&self, n: usize, cluster: &ClusterRecord) -> Option<OverridesSeen> {
        let number = self.machines[n].disk.notes.overrides;
        (number > cluster.overrides.number_of(member_id(n))).then(|| {
            let found = Overrides { names: ["synchronous_standby_names".to_string()].into(), commits_at_risk: true };
            OverridesSeen { number, found }
        })
    }
}

pub fn run_overrides_seed(seed: u64) -> RunResult {
    let mut rng = Rng::new(seed ^ 0xA17E);
    let (members, sync_replicas) = shape(seed);
    let members = members.max(2);
    let durability = if rng.chance(20) { Durability::Available } else { Durability::Strict };
    let spec = ClusterSpec { members: members as u8, sync_replicas, durability, ..ClusterSpec::named("app") };
    let world = World::of(seed, spec, members.max(3));
    play(seed, members, world, |world| course(world, rng.clone()))
}

fn course(world: &mut World, mut rng: Rng) -> Result<(), String> {
    for home in [None, Some(0)] {
        world.add_client(home, u64::MAX);
    }
    settle(world, SETTLE)?;
    for _ in 0..2 + rng.below(3) {
        if let Some(leader) = world.override_sync_set() {
            lose_the_only_copy(world, &mut rng, leader);
        }
        if rng.chance(40) {
            // These faults destroy no data: after `ALTER SYSTEM` emptied the sync set, only the leader's disk may have some rows.
            world.draw_faults(false);
        }
        world.run_for(rng.ms(500, 20_000))?;
    }
    heal(world)
}

/// Often cuts off the standbys for a while, and often kills the leader before or after its daemon has noticed the override.
fn lose_the_only_copy(world: &mut World, rng: &mut Rng, leader: usize) {
    if rng.chance(70) {
        let lasts = rng.ms(200, 6000);
        for standby in (0..world.members).filter(|n| *n != leader) {
            world.inflict(Fault::CutPostgres(leader, standby));
            world.after(lasts, Event::Fault(Fault::JoinPostgres(leader, standby)));
        }
    }
    let dies = rng.ms(20, 2000);
    if rng.chance(50) {
        world.after(dies, Event::Fault(Fault::KillNode { node: leader, closes_connections: rng.chance(50) }));
        world.after(dies + rng.ms(2000, 15_000), Event::Fault(Fault::StartNode(leader)));
    } else if rng.chance(50) {
        world.after(dies, Event::Fault(Fault::KillPostmaster(leader)));
    }
}
