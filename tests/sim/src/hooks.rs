//! Runs in which every node has the hook `pre-stop`. One node's hook never ends, and faults strike while the hooks run.

use crate::faults::Fault;
use crate::rng::Rng;
use crate::run::{RunResult, heal, play, settle};
use crate::world::{CLUSTER, Event, World, member_id};
use pgstead_types::Tick;
use pgstead_types::hooks::HooksSeen;
use pgstead_types::spec::ClusterSpec;
use std::collections::BTreeMap;
use std::time::Duration;

/// It covers the deadline of a switchover's checkpoint, and the waits for hanging hooks.
const ENDED: Duration = Duration::from_secs(300);
const MEMBERS: usize = 3;
const NODES: usize = 5;

#[derive(Default)]
pub struct Hooks {
    /// How long each machine's hook takes; `None` if its node never reports the end. Empty in runs without hooks.
    pub takes: Vec<Option<Duration>>,
    /// The start of each run, by machine, daemon session and announcement.
    started: BTreeMap<(usize, u64, u64), Tick>,
}

impl World {
    /// Starts the machine's hook if its member's stop is announced, and returns the node's report on its hooks.
    pub(crate) fn hooks_seen(&mut self, n: usize) -> HooksSeen {
        let (Some(takes), Some(session)) = (self.hooks.takes.get(n).copied(), self.session(n)) else {
            return HooksSeen::default();
        };
        let mut seen = HooksSeen { has_pre_stop: true, ..HooksSeen::default() };
        let announced = self.record_of(n).clusters.get(&CLUSTER).and_then(|held| held.announced_stop(member_id(n)));
        let Some(stop) = announced else { return seen };
        let key = (n, session, stop.revision);
        if !self.hooks.started.contains_key(&key) {
            self.count("hooks started");
            takes.into_iter().for_each(|takes| self.after(takes, Event::Probe { node: n, session }));
        }
        let started = *self.hooks.started.entry(key).or_insert(self.now);
        if takes.is_some_and(|takes| self.now >= started + takes) {
            seen.ended.insert((CLUSTER, stop.revision));
        }
        seen
    }
}

pub fn run_hooks_seed(seed: u64) -> RunResult {
    let mut rng = Rng::new(seed ^ 0x400C);
    let mut world = World::of(seed, ClusterSpec::named("app"), NODES);
    let hangs = rng.below(MEMBERS as u64) as usize;
    world.hooks.takes = (0..NODES).map(|n| (n != hangs).then(|| rng.ms(1, 3000))).collect();
    world.policy.shrink_after = rng.ms(500, 10_000);
    world.add_gateways(Duration::ZERO);
    play(seed, MEMBERS, world, course)
}

fn course(world: &mut World) -> Result<(), String> {
    settle(world, ENDED)?;
    world.inflict(Fault::Restart);
    world.run_for(Duration::from_secs(1))?;
    settle(world, ENDED)?;
    if world.hooks.started.len() != MEMBERS {
        return Err(format!("a rolling restart of {MEMBERS} members ran {} hooks", world.hooks.started.len()));
    }
    world.add_client(None, u64::MAX);
    for _ in 0..3 {
        let leader = world.leader().ok_or("the settled cluster has no leader")?;
        let standby = world.member_machines().into_iter().find(|n| *n != leader).ok_or("the cluster has no standby")?;
        match world.rng.below(3) {
            0 => world.inflict(Fault::Restart),
            1 => world.switch_over(member_id(standby)),
            _ => _ = world.move_member(standby),
        }
        let runs = world.hooks.started.len();
        if world.run_until(world.now + Duration::from_secs(60), |world| world.hooks.started.len() > runs)? {
            strike(world, [leader, standby]);
        }
        world.run_for(Duration::from_secs(6))?;
        settle(world, ENDED)?;
    }
    heal(world)
}

fn strike(world: &mut World, [leader, standby]: [usize; 2]) {
    let n = [leader, leader, standby, world.controller().unwrap_or(leader)][world.rng.below(4) as usize];
    let (fault, end) = match world.rng.below(3) {
        0 => (Fault::KillDaemon(n), Fault::StartDaemon(n)),
        way => (Fault::KillNode { node: n, closes_connections: way == 1 }, Fault::StartNode(n)),
    };
    world.inflict(fault);
    let time = world.rng.ms(100, 5000);
    world.after(time, Event::Fault(end));
}
