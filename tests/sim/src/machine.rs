//! The state of a simulated node: its power, its disk, its daemon and the processes of its Postgres.

use crate::clock::Clock;
use crate::controller::Controller;
use crate::pool::{Pool, PoolLevel};
use crate::sick_hosts::Symptoms;
use crate::wal::Wal;
use crate::world::{CLUSTER, DEPLOYMENT, Event, member_id};
use pgstead_agent::Action;
use pgstead_agent::wal_watch::WalWatch;
use pgstead_types::record::SyncSet;
use pgstead_types::report::wal_marks::{LostWal, WalMarks};
use pgstead_types::report::{
    CleanStop, ClientAccess, DataIdentity, DataSeen, NodeReport, PostgresSeen, PrimarySeen, PromiseAnswer,
    ReceiverSeen, SenderSeen, SetBy, StandbySeen, Unfinished, Upstream, Working,
};
use pgstead_types::{
    Epoch, Incarnation, Lsn, MemberId, NodeId, OperationId, Position, Tick, Trouble, VolumeId, WallTime,
};
use pgstead_volumes::{Creation, NewVolume, Owner, Removal, VolumeTags};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

pub const SYSTEM: &str = "7000000000000000001";

pub struct Machine {
    pub name: String,
    pub id: NodeId,
    pub powered: bool,
    /// The whole machine is paused. Its events wait in `deferred` until it resumes.
    pub frozen: bool,
    pub deferred: Vec<Event>,
    /// The factor by which all disk writes are slowed down.
    pub slow: u32,
    /// The factor by which only syncs of the volume are slowed down. The node's own state is on another disk.
    pub slow_volume: u32,
    /// How long each start waits before its Postgres runs, as for the boot of a microVM.
    pub boot_time: Duration,
    /// How much longer each Postgres replays its WAL before it accepts connections.
    pub recovery_time: Duration,
    /// How long a running standby takes to replay one record.
    pub replay_pace: Duration,
    /// A snapshot of the disk, to which a fault may set it back.
    pub older_disk: Option<Disk>,
    /// The guard has stopped the last Postgres because its lease ended.
    pub stopped_by_lease: bool,
    /// The volume is full, so no more can be written to it.
    pub full: bool,
    /// The storage pool that holds the node's volumes.
    pub pool: Pool,
    /// The number of volumes that belong to no member. Each later member on this node gets a volume with a new id.
    pub orphans: u32,
    pub clock: Clock,
    pub daemon: Option<Daemon>,
    pub disk: Disk,
    pub run: Option<Run>,
    /// The newest epoch whose promise this node has ever answered. The invariants use it, even if the node has lost its own state.
    pub answered: Epoch,
    /// Whether the running shutdown of this standby will remove the history file of a timeline from which it never received WAL.
    pub forgets: bool,
}

/// The state of a node's daemon, which is lost when the daemon dies.
pub struct Daemon {
    /// Identifies this run of the daemon. It is random in the real daemon, and a growing number here.
    pub session: u64,
    pub sequence: u64,
    /// The node to which the daemon sends its reports.
    pub reports_to: Option<usize>,
    pub last_sent: Option<NodeReport>,
    pub encoder: pgstead_types::report::update::ReportEncoder,
    pub probe_due: bool,
    /// The revision of the last record that has made the daemon check its members.
    pub followed: u64,
    pub work: Option<Work>,
    /// The copies that this daemon's standby has agreed to serve.
    pub served_copies: BTreeSet<(Epoch, Incarnation)>,
    /// The machines of the standbys from which this daemon has begun a copy.
    pub tried_sources: BTreeSet<usize>,
    /// The step that failed last, and when to try again.
    pub failed: Option<(Working, Tick)>,
    pub controller: Option<Controller>,
    /// The leases that the controller has granted to this node. A node whose record lags uses the earlier ones.
    pub held: Vec<HeldLease>,
    /// The time at which the daemon last asked for a lease.
    pub asked_at: Option<Tick>,
    /// The members that refuse elections for this node's leader, each with the end of its refusal.
    pub refusals: BTreeMap<MemberId, Tick>,
    pub asked_to_refuse: Option<Tick>,
    /// The epoch for whose leader this node's member refuses elections, and the end of that refusal.
    pub refusing: Option<(Epoch, Tick)>,
    pub findings: Vec<pgstead_types::FindingCode>,
    /// The time since which the standby's replay has been paused because its `max_connections` is too low.
    pub replay_paused_since: Option<Tick>,
    /// When the daemon last measured its members' load.
    pub measured_at: Option<Tick>,
    pub wal_watch: WalWatch,
}

/// A granted lease: its end on the node's own clock, and the revision of the record that it is valid for.
#[derive(Clone, Copy)]
pub struct HeldLease {
    pub end: Tick,
    pub revision: u64,
}

/// An action that the daemon is executing.
pub struct Work {
    /// The revision of the cluster's record that ordered the action.
    pub revision: u64,
    pub serial: u64,
    pub action: Action,
    pub step: usize,
    pub attempt: u32,
    pub began: Tick,
    /// The id of the Postgres run from which this action copies data, so that the copy notices if its source restarts.
    pub source: Option<u64>,
    /// The machine of the standby from which this action copies data, if the source is not the leader.
    pub near_source: Option<usize>,
    /// Whether this action is running Postgres briefly as a primary without clients, in order to lower `max_connections`.
    pub lowers_max_connections: bool,
    /// Whether this action removes the volume of a member that stays in its cluster.
    pub rebuilds: bool,
}

#[derive(Clone, Default)]
pub struct Disk {
    pub data: Option<Data>,
    /// The old, complete data that is set aside until a running copy has replaced it.
    pub aside: Option<Data>,
    /// The numbers of the incarnations that were given up and are kept for the operator.
    pub kept: BTreeSet<u32>,
    pub notes: Notes,
    /// The member left while its node was unreachable. Its volume becomes an orphan once the record has forgotten the member.
    pub to_be_left: bool,
    /// `postgresql.auto.conf` empties the sync set, and the daemon has not noticed that yet.
    pub overridden: bool,
}

/// The node's durable state about its member, stored outside the volume. Each change is synced before it takes effect.
#[derive(Clone, Default)]
pub struct Notes {
    pub promised: Epoch,
    pub answer: Option<PromiseAnswer>,
    /// The incarnation of the last complete data on this node.
    pub held: Option<Incarnation>,
    pub restarts: u32,
    pub checkpointed: Option<OperationId>,
    pub set_by: Option<SetBy>,
    /// A saved refusal of elections: the leader's epoch, and the full duration of the refusal.
    pub refusing: Option<(Epoch, Duration)>,
    pub fetch: Option<NotedFetch>,
    /// How often the daemon has found the sync set overridden.
    pub overrides: u32,
    pub marks: Option<WalMarks>,
    pub lost: Option<LostWal>,
}

/// A fetch of WAL from another candidate. The node saves this before it changes the member's WAL.
#[derive(Clone, Copy)]
pub struct NotedFetch {
    pub epoch: Epoch,
    /// The end of the member's WAL before it fetched more from another candidate, as it had reported with its promise.
    pub own: Position,
    pub done: bool,
}

#[derive(Clone)]
pub struct Data {
    pub complete: bool,
    pub incarnation: Incarnation,
    pub wal: Wal,
    /// The number of WAL records that are synced to disk.
    pub flushed: usize,
    pub clean: Option<CleanStop>,
    /// The timelines that have an `N.history` file, including placeholders that block skipped timeline numbers.
    pub history_files: BTreeSet<u32>,
    /// The number of WAL records at the beginning that have been removed from disk.
    pub removed: usize,
    /// Some data pages have wrong checksums.
    pub corrupted: bool,
    /// The newest timeline whose history file the standby has received from an upstream, or 0.
    pub newest_history: u32,
    /// The number of WAL records before a damaged one.
    pub damaged_at: Option<usize>,
    /// After this many records, the first pages of an unfinished record follow, up to this LSN.
    pub unfinished_record: Option<(usize, Lsn)>,
}

impl Data {
    /// An empty, incomplete data directory for this incarnation.
    pub fn begun(incarnation: Incarnation) -> Self {
        Self {
            complete: false,
            incarnation,
            wal: Wal::default(),
            flushed: 0,
            clean: None,
            history_files: BTreeSet::new(),
            removed: 0,
            corrupted: false,
            newest_history: 0,
            damaged_at: None,
            unfinished_record: None,
        }
    }
    /// A newer timeline whose history file the standby has, but none of its WAL.
    pub fn expects(&self) -> Option<u32> {
        (self.newest_history > self.wal.timeline(self.flushed)).then_some(self.newest_history)
    }
    /// Truncates the WAL as a crash does. The first `kept` records survive, and synced records always do.
    pub fn lose_after(&mut self, kept: usize) {
        self.wal.truncate(kept.max(self.flushed));
    }
    /// The number of WAL records that a recovery would find.
    pub fn readable(&self) -> usize {
        self.damaged_at.map_or(self.flushed, |sound| sound.min(self.flushed))
    }
    pub fn flushed_lsn(&self) -> Lsn {
        self.wal.lsn(self.flushed)
    }
}

/// `synchronous_standby_names` as loaded by running processes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SyncNames {
    /// `ANY 1 ("pgstead_none")`: nothing is ever acknowledged.
    Nobody,
    /// `synchronous_standby_names` is empty, so commits wait for no standby.
    Alone,
    Set(SyncSet),
}

/// One run of Postgres, from its start until its last process has exited.
pub struct Run {
    pub id: u64,
    /// Whether the postmaster is alive. Its children may still run after it has died.
    pub postmaster: bool,
    /// Postgres accepts connections but does nothing. Its events wait in `held`.
    pub hung: bool,
    pub held: Vec<Event>,
    pub mode: Mode,
    pub access: ClientAccess,
    /// The primary rejects clients' writes.
    pub read_only: bool,
    pub stopping: bool,
    pub promoting: bool,
    /// The number of WAL records that the running flush will cover.
    pub flushing: Option<usize>,
    /// The end of the lease that the guard enforces, on the node's own clock.
    pub lease: Option<Tick>,
    /// The upstream that Postgres has loaded from its configuration.
    pub upstream: Option<Upstream>,
    /// The replication settings that the node has written for this standby. After an interrupted step they differ from `seen`, the settings
    /// that it has verified to be in effect.
    pub wanted: StandbyConfig,
    pub seen: StandbyConfig,
    /// The standbys that this relay admits were changed, and the node has not verified the change yet.
    pub pending: bool,
    /// The standby has a certificate with which it can connect to its upstream.
    pub certificate: bool,
    pub receiver: Option<Receiver>,
    pub replayed: usize,
    /// A slow replay works on its next record.
    pub is_replay_due: bool,
    pub symptoms: Symptoms,
    /// The value of `max_connections`, which is fixed while Postgres runs.
    pub max_connections: u64,
    /// The minor version of Postgres.
    pub minor: u16,
    pub recovered: bool,
    /// Whether a WAL receiver has run. Its position then counts, and not the end of replay.
    pub has_received: bool,
    /// The timeline that the standby's recovery is heading for. It is set when Postgres starts, and again by each new upstream.
    pub recovery_target: u32,
    /// The epoch in which this standby relays WAL to the `admitted` standbys.
    pub relaying: Option<Epoch>,
    /// The epoch in which this Postgres serves as primary. Like the rest of a primary's state, it is set before the promotion.
    pub serving: Option<Epoch>,
    pub target_timeline: Option<u32>,
    pub sync: SyncNames,
    /// Earlier values of `synchronous_standby_names` that some Postgres processes still use, because they have not reloaded it yet.
    pub sync_before: Vec<SyncNames>,
    /// `ALTER SYSTEM` has emptied `synchronous_standby_names`, whatever the daemon has loaded.
    pub overridden: bool,
    pub admitted: BTreeSet<Incarnation>,
    pub slots: BTreeSet<Incarnation>,
    pub senders: BTreeMap<u64, Sender>,
    pub waits: VecDeque<Wait>,
}

/// The replication settings in a standby's configuration.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct StandbyConfig {
    pub upstream: Option<Upstream>,
    /// The epoch in which this standby is a relay, and the standbys that it admits.
    pub relays: Option<(Epoch, BTreeSet<Incarnation>)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    Recovering,
    Standby,
    Primary { timeline: u32, fork: Lsn, end_of_recovery: Lsn },
}

pub struct Receiver {
    pub connection: u64,
    pub upstream: Upstream,
    pub streaming: bool,
    pub last_message_at: Tick,
    pub started: Tick,
}

pub struct Sender {
    pub to: usize,
    /// The epoch in which the connected standby streams.
    pub epoch: Epoch,
    pub incarnation: Incarnation,
    /// Its `application_name`.
    pub name: String,
    pub streaming: bool,
    pub sent: usize,
    pub flushed: Option<Lsn>,
    pub replayed: Option<Lsn>,
    pub last_message_at: Tick,
}

/// A session that has written a row and waits for the standbys' acknowledgements.
pub struct Wait {
    pub client: usize,
    pub row: u64,
    pub end: Lsn,
}

impl Run {
    /// Writes a standby's configuration, which Postgres has not loaded yet.
    pub fn write_config(&mut self, config: StandbyConfig) {
        self.pending |= config.relays != self.wanted.relays || self.seen.relays != self.wanted.relays;
        self.wanted = config;
    }
    /// Notes that the node has verified that the written configuration is in effect.
    pub fn note_config_loaded(&mut self) {
        self.seen = self.wanted.clone();
        self.pending = false;
    }
    fn unfinished(&self) -> Option<Unfinished> {
        match (self.wanted.upstream, self.seen.upstream) {
            (wanted, Some(seen)) if wanted != Some(seen) => Some(Unfinished::Cut),
            (Some(_), None) => Some(Unfinished::Follow),
            (Some(_), Some(_)) if self.pending || self.wanted.relays != self.seen.relays => Some(Unfinished::Relay),
            _ => None,
        }
    }
    fn relays_to(&self) -> BTreeSet<Incarnation> {
        let relaying = [&self.wanted, &self.seen].into_iter().filter(|config| config.upstream.is_some());
        relaying.filter_map(|config| config.relays.as_ref()).flat_map(|(_, fed)| fed.iter().copied()).collect()
    }
    /// The weakest sync set that a commit may wait for. While a change is being loaded, each WAL sender uses its own version of the
    /// setting.
    /// So standbys of the old and the new set may together reach the lower `k`.
    pub fn weakest_sync_set(&self) -> Cow<'_, SyncNames> {
        if self.sync_before.is_empty() && !self.overridden {
            return Cow::Borrowed(&self.sync);
        }
        let all = || self.sync_before.iter().chain([&self.sync]);
        if self.overridden || all().any(|names| *names == SyncNames::Alone) {
            return Cow::Owned(SyncNames::Alone);
        }
        let sets = all().filter_map(|names| match names {
            SyncNames::Set(set) => Some(set.clone()),
            SyncNames::Nobody | SyncNames::Alone => None,
        });
        Cow::Owned(sets.reduce(|one, other| one.widened(&other)).map_or(SyncNames::Nobody, SyncNames::Set))
    }
    pub fn is_primary(&self) -> bool {
        matches!(self.mode, Mode::Primary { .. })
    }
    /// Whether this Postgres, if it is a primary, accepts clients' writes.
    pub fn takes_writes(&self) -> bool {
        self.postmaster && !self.stopping && self.access == ClientAccess::Open && !self.read_only
    }
    pub fn timeline(&self) -> Option<u32> {
        match self.mode {
            Mode::Primary { timeline, .. } => Some(timeline),
            _ => None,
        }
    }
}

impl Machine {
    pub fn new(n: usize) -> Self {
        Self {
            name: format!("n{}", n + 1),
            id: NodeId::from_u128(n as u128 + 1),
            powered: true,
            frozen: false,
            deferred: Vec::new(),
            slow: 1,
            slow_volume: 1,
            boot_time: Duration::ZERO,
            recovery_time: Duration::ZERO,
            replay_pace: Duration::ZERO,
            older_disk: None,
            stopped_by_lease: false,
            full: false,
            pool: Pool::new(format!("/n{}", n + 1)),
            orphans: 0,
            clock: Clock::new(std::time::Duration::from_secs(3600 * n as u64)),
            daemon: None,
            disk: Disk::default(),
            run: None,
            answered: Epoch::default(),
            forgets: false,
        }
    }
    fn new_volume(&self) -> NewVolume {
        let own = self.id.as_uuid().as_u128();
        let tags = VolumeTags { deployment: DEPLOYMENT, cluster: CLUSTER, member: member_id(own as usize - 1) };
        let id = VolumeId::from_u128(own << 32 | u128::from(self.orphans));
        NewVolume { id, tags, size: None, wal_size: None, owner: Owner { uid: 1, gid: 1 } }
    }
    pub fn has_volume(&self) -> bool {
        self.pool.volume(self.new_volume().id).is_some()
    }
    pub fn create_volume(&mut self) -> Creation {
        self.pool.create(self.new_volume(), WallTime(0))
    }
    /// Removes the member's volume from the pool. The caller clears the data on the simulated disk.
    pub fn remove_volume(&mut self) {
        let NewVolume { id, tags, .. } = self.new_volume();
        self.pool.remove(id, &tags, Removal::Hard);
    }
    pub fn data(&self) -> Option<&Data> {
        self.disk.data.as_ref().filter(|data| data.complete)
    }
    /// The running Postgres and its data, if both exist.
    pub fn live(&mut self) -> Option<(&mut Run, &mut Data)> {
        Some((self.run.as_mut()?, self.disk.data.as_mut()?))
    }

    pub fn troubles(&self) -> Vec<Trouble> {
        let corrupted = self.data().is_some_and(|data| data.corrupted);
        let hung = self.run.as_ref().is_some_and(|run| run.hung);
        let corrupted = corrupted.then_some(Trouble::Corrupted { failures: 1 });
        let hung = hung.then(|| Trouble::Hung { why: "no answer".into() });
        let full = self.full.then(|| Trouble::Unwritable { why: "no space left on device".into() });
        let pool = match self.pool.level {
            PoolLevel::Fine => None,
            PoolLevel::Full => Some(Trouble::PoolFull { brimming: false }),
            PoolLevel::Brimming => Some(Trouble::PoolFull { brimming: true }),
        };
        corrupted.into_iter().chain(hung).chain(full).chain(pool).collect()
    }
    pub fn data_seen(&self) -> DataSeen {
        match (&self.disk.data, self.disk.notes.held) {
            (Some(data), _) if data.complete => DataSeen::Present(DataIdentity {
                incarnation: data.incarnation,
                system_identifier: SYSTEM.to_string(),
                postgres_major: 15,
            }),
            (Some(_), _) => DataSeen::Partial,
            (None, Some(incarnation)) => DataSeen::Lost { incarnation },
            (None, None) => DataSeen::Absent,
        }
    }

    /// The state of Postgres as its node observes it, at `now` on the node's own clock.
    pub fn postgres_seen(&self, now: Tick) -> PostgresSeen {
        let (Some(run), Some(data)) = (&self.run, &self.disk.data) else {
            let clean = self.data().and_then(|data| data.clean);
            return PostgresSeen::Down { clean };
        };
        if !run.postmaster {
            return PostgresSeen::Unresponsive { why: "its postmaster is gone and other processes are left".into() };
        }
        if run.hung {
            return PostgresSeen::Unresponsive { why: "it takes connections and does not answer".into() };
        }
        match run.mode {
            Mode::Recovering => PostgresSeen::Starting,
            Mode::Standby => PostgresSeen::Standby(StandbySeen {
                upstream: run.wanted.upstream.or(run.seen.upstream),
                unfinished: run.unfinished(),
                receiver: run.receiver.as_ref().map(|receiver| ReceiverSeen {
                    streaming: receiver.streaming,
                    silent_ms: now.since(receiver.last_message_at).as_millis() as u64,
                }),
                replayed: data.wal.lsn(self.replayed(run, data)),
                replay: self.replay_seen(run, data),
                may_have_had_more: !run.has_received,
                position: run.recovered.then(|| run.received(data)),
                expects: run.recovered.then(|| data.expects()).flatten().map(pgstead_types::Timeline),
                relays_to: run.relays_to(),
                slots: run.slots.clone(),
                access: run.access,
            }),
            Mode::Primary { timeline, fork, end_of_recovery } => PostgresSeen::Primary(PrimarySeen {
                epoch: run.serving,
                timeline: pgstead_types::Timeline(timeline),
                flushed: data.flushed_lsn(),
                fork_lsn: fork,
                parent: None,
                end_of_recovery,
                access: run.access,
                read_only: run.read_only,
                sync_set: match &run.sync {
                    _ if !run.sync_before.is_empty() => None,
                    SyncNames::Set(set) => Some(set.clone()),
                    SyncNames::Alone => Some(SyncSet::default()),
                    SyncNames::Nobody => None,
                },
                admitted: run.admitted.clone(),
                slots: run.slots.clone(),
                senders: run
                    .senders
                    .values()
                    .map(|sender| SenderSeen {
                        name: sender.name.clone(),
                        incarnation: Some(sender.incarnation),
                        streaming: sender.streaming,
                        flushed: sender.flushed,
                        replayed: sender.replayed,
                    })
                    .collect(),
            }),
        }
    }
}
