//! Simulates `max_connections`, which must not be lower on a standby than on its primary. The primary writes its value to the WAL.
//! A standby with a lower value pauses replay at that record, and exits if it is promoted. In the `--settings` runs, an operator keeps
//! raising and lowering the value.

use crate::invariants::final_state;
use crate::machine::{Data, Mode, Run};
use crate::rng::Rng;
use crate::run::{RunResult, heal, play, settle};
use crate::wal::{Wal, WalContent};
use crate::world::{CLUSTER, World, member_id};
use pgstead_types::Timeline;
use pgstead_types::record::minor_version::version_numbers;
use pgstead_types::record::{ClusterChange, ClusterRecord};
use pgstead_types::report::CleanStop;
use pgstead_types::settings::{CONNECTIONS_DEFAULT, PostgresVersions, RestartWhen, SettingsSeen};
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;

const SETTING: &str = "max_connections";
const NODES: usize = 3;
const SETTLE: Duration = Duration::from_secs(60);
/// The time limit for a rolling restart, in which each standby has its own deadline.
const RESTARTED: Duration = Duration::from_secs(300);
/// How often the operator repeats a rolling restart that was abandoned because a member took too long.
const RESTARTS_MAX: usize = 10;
/// The daemon restarts a standby whose replay has been paused for this long.
const REPLAY_PAUSE_MAX: Duration = Duration::from_secs(2);

impl Wal {
    /// The primary's `max_connections` according to the first `count` WAL records.
    pub fn max_connections(&self, count: usize) -> u64 {
        let told = self.records()[..count.min(self.len())].iter().rev().find_map(|record| match record.what {
            WalContent::MaxConnections(max_connections) => Some(max_connections),
            _ => None,
        });
        told.unwrap_or(CONNECTIONS_DEFAULT)
    }

    /// The number of WAL records, up to `end`, that a standby can replay with this `max_connections`.
    pub fn replays(&self, from: usize, end: usize, max_connections: u64) -> usize {
        let asks_for_more = |place: &usize| matches!(self.records()[*place].what, WalContent::MaxConnections(more) if more > max_connections);
        (from..end.min(self.len())).find(asks_for_more).unwrap_or(end)
    }
}

impl Run {
    /// Whether replay is paused because `max_connections` is too low. Only a restart resumes it.
    pub fn lacks_connection_slots(&self, data: &Data) -> bool {
        let stands = data.wal.replays(self.replayed, data.flushed, self.max_connections) == self.replayed;
        self.mode == Mode::Standby && self.replayed < data.flushed && stands
    }
}

fn asked(cluster: &ClusterRecord) -> u64 {
    cluster.spec.setting(SETTING).and_then(|text| text.parse().ok()).unwrap_or(CONNECTIONS_DEFAULT)
}

impl World {
    /// The `max_connections` in the spec that node `n` sees.
    fn spec_max_connections(&self, n: usize) -> u64 {
        self.record_of(n).clusters.get(&CLUSTER).map_or(CONNECTIONS_DEFAULT, asked)
    }

    /// The `max_connections` with which a member starts: the spec's value, or the primary's last value in its WAL if that is higher.
    pub(crate) fn max_connections_at_start(&self, n: usize) -> u64 {
        let had = self.machines[n].disk.data.as_ref().map_or(0, |data| data.wal.max_connections(data.wal.len()));
        self.spec_max_connections(n).max(had)
    }

    /// Lowers `max_connections` by running a cleanly stopped leader briefly as a primary. Only a primary can lower the value that standbys
    /// must match. `goes_on` is true for the second part, the shutdown. Returns whether another part follows.
    pub(crate) fn lowers_max_connections(&mut self, n: usize, goes_on: bool) -> bool {
        let asked = self.spec_max_connections(n);
        let record = self.record_of(n);
        let leads_again = record.clusters.get(&CLUSTER).is_some_and(|cluster| cluster.is_to_lead_again(member_id(n)));
        let machine = &mut self.machines[n];
        let Some(data) = machine.disk.data.as_mut().filter(|data| data.complete && machine.run.is_none()) else {
            return false;
        };
        let timeline = data.wal.timeline(data.wal.len());
        if goes_on {
            data.wal.write(timeline, WalContent::ShutdownCheckpoint);
            data.flushed = data.wal.len();
            let checkpoint = data.wal.lsn(data.flushed - 1);
            data.clean = Some(CleanStop { timeline: Timeline(timeline), checkpoint });
            return false;
        }
        if !leads_again || data.clean.is_none() || asked >= data.wal.max_connections(data.wal.len()) {
            return false;
        }
        data.clean = None;
        data.wal.write(timeline, WalContent::MaxConnections(asked));
        self.count("places lowered by a leader alone");
        true
    }

    /// A node's report about changed settings that some members do not run with yet. The runs of `--combined` always have one.
    pub(crate) fn settings_seen(&self, n: usize, cluster: &ClusterRecord) -> Option<SettingsSeen> {
        let is_due = self.is_combined || (cluster.unproven.is_some() && cluster.is_confirmed());
        let run = self.machines[n].run.as_ref().filter(|_| is_due)?;
        let follows = cluster.head().is_some() && run.recovered;
        let streams = run.receiver.as_ref().is_some_and(|receiver| receiver.streaming);
        let named = |is_so: bool| is_so.then(|| SETTING.to_string()).into_iter().collect();
        let (waiting, higher) =
            (named(run.max_connections != asked(cluster)), named(run.max_connections > asked(cluster)));
        (run.is_primary() || streams || follows).then(|| SettingsSeen {
            versions: self.is_combined.then(|| self.versions_seen(cluster, run.minor)),
            loaded: true,
            waiting,
            higher,
            ..SettingsSeen::default()
        })
    }

    /// The minor version of Postgres with which a member of the cluster starts now.
    pub(crate) fn minor_at_start(&self, cluster: &ClusterRecord) -> u16 {
        cluster.pinned_version().and_then(version_numbers).map_or(self.installed_minor, |(_, minor)| minor)
    }

    pub(crate) fn versions_seen(&self, cluster: &ClusterRecord, running: u16) -> PostgresVersions {
        let [running, installed] =
            [running, self.minor_at_start(cluster)].map(|minor| format!("{}.{minor}", cluster.postgres_major));
        PostgresVersions { running, installed }
    }

    /// Stops a standby whose replay is paused because `max_connections` is too low. The agent then restarts it.
    pub(crate) fn stop_if_replay_paused(&mut self, n: usize) {
        let now = self.own(n);
        let machine = &mut self.machines[n];
        let lacks =
            machine.run.as_ref().zip(machine.data()).is_some_and(|(run, data)| run.lacks_connection_slots(data));
        let Some(daemon) = machine.daemon.as_mut() else { return };
        let since = *daemon.replay_paused_since.get_or_insert(now);
        if !lacks {
            daemon.replay_paused_since = None;
        } else if now.since(since) >= REPLAY_PAUSE_MAX {
            daemon.replay_paused_since = None;
            self.count("standbys started again for want of places");
            self.end_processes(n);
        }
    }

    /// The operator sets `max_connections`, optionally with a rolling restart that applies it.
    pub fn ask_max_connections(&mut self, max_connections: u64, restart: bool) {
        self.say(format!("> {SETTING} = {max_connections}{}", if restart { ", and a restart" } else { "" }));
        let operation = self.next_operation();
        let Some(mut spec) = self.cluster().map(|cluster| cluster.spec.clone()) else { return };
        spec.settings.insert(SETTING.to_string(), max_connections.to_string());
        self.request(ClusterChange::ChangeSettings {
            operation,
            spec: Box::new(spec),
            added: None,
            consumer_password: None,
            restart: restart.then_some(RestartWhen::Now),
            passwords: Default::default(),
        });
    }
}

pub fn run_settings_seed(seed: u64) -> RunResult {
    let mut rng = Rng::new(seed ^ 0x5E77);
    let members = 1 + rng.below(3) as usize;
    let mut world = World::of(seed, ClusterSpec { members: members as u8, ..ClusterSpec::named("app") }, NODES);
    world.policy.shrink_after = rng.ms(500, 30_000);
    play(seed, members, world, |world| course(world, rng.clone()))
}

fn course(world: &mut World, mut rng: Rng) -> Result<(), String> {
    for home in [None, Some(0)] {
        world.add_client(home, u64::MAX);
    }
    settle(world, SETTLE)?;
    for _ in 0..2 + rng.below(4) {
        let (max_connections, restart) = (50 * (1 + rng.below(4)), rng.chance(70));
        world.ask_max_connections(max_connections, restart);
        world.run_for(rng.ms(0, 4000))?;
        if rng.chance(70) {
            let settled = crate::invariants::unsettled(world).is_none();
            world.draw_faults(settled);
        }
        world.run_for(rng.ms(500, 12_000))?;
    }
    heal(world)?;
    // While changed settings are still pending, the simulated operator requests a rolling restart: the last one was abandoned, or none was
    // requested.
    for _ in 0..RESTARTS_MAX {
        if world.cluster().is_none_or(|cluster| cluster.unproven.is_none()) {
            break;
        }
        let operation = world.next_operation();
        world.request(ClusterChange::RequestRestart { operation });
        world.run_for(Duration::from_secs(3))?;
        settle(world, RESTARTED)?;
    }
    let asked = world.cluster().map(asked);
    let runs = |n: usize| world.machines[n].run.as_ref().map(|run| run.max_connections);
    if let Some(n) = world.member_machines().into_iter().find(|n| runs(*n) != asked) {
        return Err(format!("app-{} runs with {:?} places and not with {asked:?}", n + 1, runs(n)));
    }
    final_state(world)
}
