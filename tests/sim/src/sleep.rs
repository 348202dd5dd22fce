//! Simulates a cluster that sleeps and wakes, with one surprise at one step. Any [`CASES`] seeds in a row have each surprise at each step.

use crate::faults::Fault;
use crate::invariants::{final_state, unsettled};
use crate::run::{RunResult, play, settle};
use crate::world::{Event, World};
use pgstead_types::WallTime;
use pgstead_types::record::{ClusterChange, ClusterRecord, Leadership, NodeService, SESSIONS};
use pgstead_types::replace_after::ReplaceAfter;
use pgstead_types::report::ClientAccess;
use pgstead_types::sleep::{AwakeReason, RestSeen, SleepAfter, SleepStage, SleepStep};
use pgstead_types::spec::{ClusterSpec, Durability};
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Moment {
    Closing,
    Stopping,
    StandbysStop,
    Asleep,
    Waking,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Surprise {
    Client,
    PostgresCrashes,
    PowerFails,
    NewController,
    OlderRecord,
    DataLost,
    LeaderLost,
    StandbyLost,
}

const MOMENTS: [Moment; 5] = [Moment::Closing, Moment::Stopping, Moment::StandbysStop, Moment::Asleep, Moment::Waking];
const SURPRISES: [Surprise; 8] = [
    Surprise::Client,
    Surprise::PostgresCrashes,
    Surprise::PowerFails,
    Surprise::NewController,
    Surprise::OlderRecord,
    Surprise::DataLost,
    Surprise::LeaderLost,
    Surprise::StandbyLost,
];
/// Every second series of this many seeds has an asynchronous cluster.
pub const CASES: u64 = (MOMENTS.len() * SURPRISES.len()) as u64;
const PATIENCE: Duration = Duration::from_secs(300);

impl World {
    /// A member counts as idle as soon as no client has a row left to write.
    pub(crate) fn rest_seen(&self, n: usize, cluster: &ClusterRecord) -> Option<RestSeen> {
        cluster.spec.sleep_after.0?;
        let machine = &self.machines[n];
        let is_closed = cluster.sleep.stage == Some(SleepStage::Closing)
            && machine.run.as_ref().is_some_and(|run| run.access == ClientAccess::Holding);
        let record = self.record_of(n);
        let is_draining = record.nodes.get(&machine.id).is_some_and(|node| node.service == NodeService::Draining);
        let is_copied =
            record.running_upgrade_of(cluster.id).is_some() || record.pending_rollback_of(cluster.id).is_some();
        let reasons = [is_draining.then_some(AwakeReason::Drain), is_copied.then_some(AwakeReason::Copy)];
        Some(RestSeen {
            reasons: reasons.into_iter().flatten().collect(),
            attempts: cluster.sleep.attempts,
            is_idle: self.clients.iter().all(|client| client.to_write == 0),
            quiet_at: machine.data().filter(|_| is_closed).map(|data| data.wal.lsn(data.wal.len())),
            ..RestSeen::default()
        })
    }
}

pub fn run_sleep_seed(seed: u64) -> RunResult {
    let case = (seed % CASES) as usize;
    let (moment, surprise) = (MOMENTS[case % MOMENTS.len()], SURPRISES[case / MOMENTS.len()]);
    let after = Some(Duration::from_secs(10));
    let mut spec =
        ClusterSpec { sleep_after: SleepAfter(after), replace_after: ReplaceAfter(after), ..ClusterSpec::named("app") };
    if (seed / CASES) % 2 == 1 {
        spec.durability = Durability::Asynchronous;
    }
    let mut world = World::of(seed, spec, 5);
    world.policy.shrink_after = Duration::from_secs(5);
    play(seed, 3, world, move |world| course(world, moment, surprise))
}

fn course(world: &mut World, moment: Moment, surprise: Surprise) -> Result<(), String> {
    world.add_client(None, u64::MAX);
    world.after(Duration::ZERO, Event::KeepSessions);
    settle(world, PATIENCE)?;
    wait(world, "sessions are kept", |world| world.record.has_format(SESSIONS))?;
    write(world)?;
    let leader = world.leader().ok_or("the cluster has no leader")?;
    let standby = (leader + 1) % 3;
    if world.rng.chance(50) {
        world.inflict(Fault::SlowVolume(standby));
        write(world)?;
    }
    reach(world, moment)?;
    world.inflict(Fault::NormalDisk(standby));
    let pause = world.rng.ms(0, 15);
    world.run_for(pause)?;
    world.say(format!("surprise  {surprise:?} at {moment:?}"));
    spring(world, surprise, leader, standby);
    if surprise != Surprise::Client {
        let pause = world.rng.ms(0, 4000);
        world.run_for(pause)?;
    }
    // Without a client, the cluster must still repair a loss.
    if moment != Moment::Waking && surprise != Surprise::Client && world.rng.chance(60) {
        let is_repaired = |world: &World| {
            let is_whole = |n: &usize| !world.lost_hosts.contains(n) && world.machines[*n].data().is_some();
            has_reached(world, Moment::Asleep) && world.member_machines().iter().all(is_whole)
        };
        wait(world, "it sleeps again with three copies", is_repaired)?;
    }
    let acknowledged: Vec<u64> = world.clients[0].acknowledged.clone();
    write(world)?;
    if moment >= Moment::Stopping && acknowledged.iter().any(|row| world.given_up.contains(row)) {
        return Err("a row from before the leader's stop was given up".into());
    }
    world.find_hosts();
    world.calm();
    settle(world, PATIENCE)?;
    reach(world, Moment::Asleep)?;
    write(world)?;
    // A client that waits for ever writes nothing, and keeps the cluster awake.
    world.clients[0].waiting = Some(u64::MAX);
    world.run_for(Duration::from_secs(3))?;
    wait(world, "it is healthy", |world| unsettled(world).is_none())?;
    final_state(world)
}

fn spring(world: &mut World, surprise: Surprise, leader: usize, standby: usize) {
    let node = if world.rng.chance(60) { leader } else { standby };
    let controller = world.controller().unwrap_or(node);
    let (closes_connections, back) = (world.rng.chance(50), 1 + world.rng.below(4) as usize);
    let (fault, end) = match surprise {
        Surprise::Client => return,
        Surprise::LeaderLost => return world.lose_host(leader, closes_connections),
        Surprise::StandbyLost => return world.lose_host(standby, closes_connections),
        Surprise::PostgresCrashes => return world.inflict(Fault::KillPostmaster(node)),
        Surprise::DataLost => return world.inflict(Fault::LoseData(node)),
        Surprise::PowerFails => (Fault::KillNode { node, closes_connections: false }, Fault::StartNode(node)),
        Surprise::NewController => (Fault::KillDaemon(controller), Fault::StartDaemon(controller)),
        Surprise::OlderRecord => (Fault::RecentRecord { node, back }, Fault::NewRecord(node)),
    };
    world.inflict(fault);
    let lasts = world.rng.ms(300, 4000);
    world.after(lasts, Event::Fault(end));
}

fn wait(world: &mut World, what: &str, holds: impl Fn(&World) -> bool) -> Result<(), String> {
    match world.run_until(world.now + PATIENCE, holds)? {
        true => Ok(()),
        false => Err(format!("waited in vain until {what}: {:?}; findings: {:?}", unsettled(world), world.findings)),
    }
}

fn has_reached(world: &World, moment: Moment) -> bool {
    world.cluster().is_some_and(|cluster| match moment {
        Moment::Closing => cluster.sleep.stage == Some(SleepStage::Closing),
        Moment::Stopping => cluster.sleep.stage == Some(SleepStage::Stopping),
        Moment::StandbysStop => cluster.is_asleep(),
        Moment::Asleep => {
            cluster.is_asleep() && world.member_machines().iter().all(|n| world.machines[*n].run.is_none())
        }
        Moment::Waking => matches!(cluster.leadership, Leadership::Electing { .. }),
    })
}

fn reach(world: &mut World, moment: Moment) -> Result<(), String> {
    if moment == Moment::Waking {
        reach(world, Moment::Asleep)?;
        ask_wake(world);
    }
    world.clients[0].to_write = 0;
    wait(world, &format!("{moment:?}"), |world| has_reached(world, moment))
}

pub(crate) fn ask_wake(world: &mut World) {
    if world.cluster().is_some_and(ClusterRecord::sleeps) {
        let step = SleepStep::Wake { at: WallTime(0), why: "a client has connected".into() };
        world.request(ClusterChange::Sleep { step });
    }
}

/// Lets the client commit some rows. Like a gateway, it repeats its request for the wake while it waits.
fn write(world: &mut World) -> Result<(), String> {
    let (enough, end) = (world.clients[0].acknowledged.len() + 10, world.now + PATIENCE);
    world.resume_client(0);
    while world.clients[0].acknowledged.len() < enough || world.cluster().is_some_and(ClusterRecord::sleeps) {
        if world.now >= end {
            return Err(format!("the client is not served: {:?}; findings: {:?}", unsettled(world), world.findings));
        }
        ask_wake(world);
        world.run_for(Duration::from_millis(300))?;
    }
    Ok(())
}
