//! The simulated world: machines, a network with delays and cuts, the real Raft, and one queue of events on virtual time.
//! All activity is an event in that queue.

use crate::clients::Client;
use crate::controller::Findings;
use crate::faults::{FaultKind, Traps};
use crate::invariants::Checks;
use crate::machine::Machine;
use crate::postgres::Message;
use crate::queue::Queue;
use crate::raft::{Outcome, Raft, RealRaft};
use crate::rng::Rng;
use pgstead_core::Policy;
use pgstead_types::record::{
    ClusterPorts, ClusterRecord, ClusterSecrets, Command, Deployment, EpochReason, Leadership, MemberRecord,
    NewCluster, NodeRecord, Record,
};
use pgstead_types::report::update::ReportUpdate;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::survival::Place;
use pgstead_types::{ClusterId, DeploymentId, MemberId, NodeId, OperationId, Secret, Tick, VolumeId, WallTime};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

pub const DEPLOYMENT: DeploymentId = DeploymentId::from_u128(9);
pub const CLUSTER: ClusterId = ClusterId::from_u128(0xc1);

/// An event in the simulation's queue, with the node at which it happens.
pub enum Event {
    /// A node's daemon checks its member.
    Probe {
        node: usize,
        session: u64,
    },
    Heartbeat {
        node: usize,
        session: u64,
    },
    /// A daemon runs the next part of its current action.
    Act {
        node: usize,
        session: u64,
        serial: u64,
    },
    Report {
        to: usize,
        from: usize,
        report: Box<ReportUpdate>,
    },
    ConnectionClosed {
        to: usize,
        from: usize,
        session: u64,
    },
    /// A controller takes the turn that it has planned.
    Turn {
        node: usize,
        serial: u64,
    },
    /// A controller learns late how its proposal has ended.
    Outcome {
        node: usize,
        ticket: u64,
        outcome: Box<Outcome>,
    },
    /// A replication message between two Postgres instances. Messages of one connection stay in order.
    Wire {
        from: usize,
        to: usize,
        connection: u64,
        message: Message,
    },
    Postgres {
        node: usize,
        run: u64,
        what: PostgresEvent,
    },
    Client {
        client: usize,
        what: crate::clients::Turn,
    },
    ToPostgres {
        client: usize,
        to: usize,
        row: u64,
    },
    /// A message between two daemons about a lease or a refusal of elections.
    Lease {
        from: usize,
        to: usize,
        message: crate::lease::Message,
    },
    /// The result of a quorum round, delivered late because the controller was frozen when the round ended.
    Confirmed {
        ticket: u64,
        confirmed: bool,
    },
    ToClient {
        client: usize,
        from: usize,
        row: u64,
        answer: crate::clients::Answer,
    },
    Fault(crate::faults::Fault),
    /// A worker gets the next update of its excerpt.
    Excerpt {
        node: usize,
    },
    /// A node's gateway reads its routes and reports.
    Gateway {
        node: usize,
    },
    /// The controller proposes to keep sessions, unless the record already does.
    KeepSessions,
}

/// An event inside one simulated Postgres.
pub enum PostgresEvent {
    Consistent,
    Recovered,
    StartReceiver,
    EndReceiver {
        connection: u64,
    },
    Flushed {
        upto: usize,
    },
    Replay,
    /// A slow replay has finished one record.
    RecordReplayed,
    KeepAlive,
    PromotionBegins,
    PromotionEnds,
    StopTick,
    Fenced,
    /// The guard's lease timer fires.
    LeaseOver,
}

impl Event {
    /// Whether the event only carries rows and their acknowledgements. Most events do. If one changes more, it touches a daemon.
    fn is_traffic(&self) -> bool {
        matches!(
            self,
            Event::Client { .. }
                | Event::ToClient { .. }
                | Event::ToPostgres { .. }
                | Event::Postgres { what: PostgresEvent::Flushed { .. } | PostgresEvent::Replay, .. }
                | Event::Wire { message: Message::Wal { .. } | Message::Flushed { .. } | Message::KeepAlive, .. }
        )
    }

    /// The machine on which the event happens. The event is deferred while that machine is frozen.
    fn machine(&self) -> Option<usize> {
        match self {
            Event::Probe { node, .. }
            | Event::Heartbeat { node, .. }
            | Event::Act { node, .. }
            | Event::Excerpt { node }
            | Event::Turn { node, .. }
            | Event::Outcome { node, .. }
            | Event::Gateway { node }
            | Event::Postgres { node, .. } => Some(*node),
            Event::Report { to, .. }
            | Event::ConnectionClosed { to, .. }
            | Event::Lease { to, .. }
            | Event::Wire { to, .. }
            | Event::ToPostgres { to, .. } => Some(*to),
            Event::Client { .. }
            | Event::ToClient { .. }
            | Event::Confirmed { .. }
            | Event::Fault(_)
            | Event::KeepSessions => None,
        }
    }
}

pub struct World {
    pub now: Tick,
    /// The virtual time at which the run began, after the Raft group was formed.
    pub began: Tick,
    queue: Queue<Event>,
    pub rng: Rng,
    /// A second random generator, for kinds of fault that were added to the simulation later. They do not draw from `rng`, so old seeds
    /// still produce the same runs.
    pub later: Rng,
    pub raft: Box<dyn Raft>,
    /// It grows with each event that may change more than rows and positions. A check of the rest is repeated only then.
    pub changes: u64,
    pub machines: Vec<Machine>,
    /// The number of simulated machines, counted from the first, that can have a member of the cluster.
    pub members: usize,
    pub clients: Vec<Client>,
    /// The factor by which the clients' pauses are lengthened.
    pub client_pause: u32,
    /// The members of all other clusters.
    pub others: crate::others::Others,
    /// Whether this is a run of `--combined`, whose record has the newest format and whose controller runs every chore.
    pub is_combined: bool,
    pub load: crate::load::Load,
    /// The minor version of Postgres in every host's packages.
    pub installed_minor: u16,
    /// One per machine, or none.
    pub gateways: Vec<crate::gateways::Gateway>,
    pub hooks: crate::hooks::Hooks,
    pub policy: Policy,
    /// How long every copy and every rewind takes at least. A change also applies to those that are running.
    pub copy_time: Duration,
    /// The pairs of machines (from, to) between which the network is cut.
    pub cut: BTreeSet<(usize, usize)>,
    /// The pairs of machines between which only replication is cut. Their daemons can still communicate.
    pub cut_postgres: BTreeSet<(usize, usize)>,
    /// The replication messages that wait for a network cut to end.
    pub stalled: Vec<(usize, usize, u64, Message)>,
    /// The arrival time of the last message for each connection and direction. The next message must not arrive earlier.
    pub arrivals: BTreeMap<(u64, usize), Tick>,
    /// Extra latency of replication between two machines, in milliseconds, so that one standby can be farther away than another.
    pub far_ms: BTreeMap<(usize, usize), u64>,
    /// The percentage of reports that are lost, and of those that are duplicated. `report_late_ms` is their maximum delay.
    pub report_loss: u64,
    pub report_late_ms: u64,
    /// The last few versions of the record, for faults that show a node an older one.
    pub past: VecDeque<Arc<Record>>,
    /// The older record that a fault shows to a node's agent, instead of the one that the node has applied.
    pub shown: BTreeMap<usize, Arc<Record>>,
    /// One per machine, or none.
    pub workers: Vec<crate::workers::Worker>,
    pub serial: u64,
    pub row: u64,
    /// The rows that may be lost without a violation, such as those lost by a failover that recorded a possible loss.
    pub given_up: BTreeSet<u64>,
    /// The cluster's source, in the runs that demote it.
    pub outside: Option<crate::following::Outside>,
    /// The cluster began as an asynchronous one, and faults may make it asynchronous again.
    pub asynchronous: bool,
    /// A rollback was started. Its replacement cluster must be deleted before the run ends.
    pub rolled_back: bool,
    /// The machines that stay down when all other faults end.
    pub lost_hosts: BTreeSet<usize>,
    pub operation: u128,
    pub checks: Checks,
    pub traps: Traps,
    pub transcript: Vec<String>,
    pub counts: BTreeMap<String, u64>,
    /// The newest record that any node has applied.
    pub record: Arc<Record>,
    seen_events: u64,
    /// The controller's current findings, for scenarios' expectations and for failure messages.
    pub findings: Findings,
}

/// The number of changes by which a restarted node's record may be out of date.
const PAST_MAX: usize = 12;

pub fn member_id(n: usize) -> MemberId {
    MemberId::from_u128(0xa0 + n as u128 + 1)
}
/// The machine of a node.
pub fn machine_of(node: NodeId) -> usize {
    node.as_uuid().as_u128() as usize - 1
}
pub fn node_id(n: usize) -> NodeId {
    NodeId::from_u128(n as u128 + 1)
}

impl World {
    /// Creates a deployment of `nodes` nodes, and requests a cluster of `members` members.
    pub fn new(seed: u64, members: usize, needed: Option<u8>, nodes: usize) -> Self {
        let spec = ClusterSpec { members: members as u8, sync_replicas: needed, ..ClusterSpec::named("app") };
        Self::of(seed, spec, nodes)
    }

    /// Creates a deployment of `nodes` nodes, and requests a cluster with this spec, which must be named `app`.
    pub fn of(seed: u64, spec: ClusterSpec, nodes: usize) -> Self {
        let places: Vec<Place> =
            (0..nodes).map(|n| Place { region: "r".into(), zone: crate::cascade::zone(n) }).collect();
        Self::spread_over(seed, spec, &places)
    }

    /// Creates a deployment with one node in each of these regions and zones, and requests a cluster with this spec.
    pub fn spread_over(seed: u64, spec: ClusterSpec, places: &[Place]) -> Self {
        Self::on(Box::new(RealRaft::found(seed, places.len())), seed, spec, places)
    }

    pub(crate) fn on(raft: Box<dyn Raft>, seed: u64, spec: ClusterSpec, places: &[Place]) -> Self {
        let nodes = places.len();
        let members = usize::from(spec.members);
        let mut world = Self {
            now: Tick::default(),
            began: Tick::default(),
            queue: Queue::new(),
            rng: Rng::new(seed),
            later: Rng::new(seed ^ 0xFE7C),
            raft,
            machines: (0..nodes).map(Machine::new).collect(),
            members,
            changes: 0,
            clients: Vec::new(),
            client_pause: 1,
            others: Default::default(),
            is_combined: false,
            load: Default::default(),
            installed_minor: 1,
            gateways: Vec::new(),
            hooks: Default::default(),
            policy: Policy::default(),
            cut: BTreeSet::new(),
            cut_postgres: BTreeSet::new(),
            stalled: Vec::new(),
            arrivals: BTreeMap::new(),
            far_ms: BTreeMap::new(),
            report_loss: 0,
            report_late_ms: 0,
            past: VecDeque::new(),
            shown: BTreeMap::new(),
            workers: Vec::new(),
            serial: 0,
            row: 0,
            given_up: BTreeSet::new(),
            outside: None,
            copy_time: Duration::ZERO,
            asynchronous: spec.is_asynchronous(),
            rolled_back: false,
            lost_hosts: BTreeSet::new(),
            operation: 1,
            checks: Checks::default(),
            traps: Traps::default(),
            transcript: Vec::new(),
            counts: BTreeMap::new(),
            record: Arc::new(Record::default()),
            seen_events: 0,
            findings: Findings::default(),
        };
        world.now = world.raft.advance(Tick::default());
        world.began = world.now;
        for command in founding(places, members, spec) {
            world.propose_as_operator(0, command);
        }
        for n in 0..nodes {
            world.start_daemon(n);
        }
        world
    }

    pub fn cluster(&self) -> Option<&ClusterRecord> {
        self.record.clusters.get(&CLUSTER)
    }
    /// The machine of the leader that the newest record names.
    pub fn leader(&self) -> Option<usize> {
        let leader = self.cluster()?.leadership.leader()?;
        (0..self.members).find(|n| member_id(*n) == leader)
    }
    pub fn member_name(n: usize) -> String {
        format!("app-{}", n + 1)
    }

    pub fn at(&mut self, time: Tick, event: Event) {
        self.queue.add(time, event);
    }
    /// Removes the faults that are scheduled but have not happened yet.
    pub fn forget_faults(&mut self) {
        self.queue.remove(|event| matches!(event, Event::Fault(_)));
    }
    pub fn after(&mut self, delay: Duration, event: Event) {
        self.at(self.now + delay, event);
    }
    pub fn reaches(&self, from: usize, to: usize) -> bool {
        !self.cut.contains(&(from, to))
    }
    pub fn count(&mut self, what: impl Into<String>) {
        *self.counts.entry(what.into()).or_default() += 1;
    }
    pub fn count_fault(&mut self, kind: FaultKind) {
        self.count(crate::coverage::of_fault(kind));
    }
    /// The current reading of a node's own clock.
    pub fn own(&self, node: usize) -> Tick {
        self.machines[node].clock.shows(self.now)
    }
    /// Schedules an event after a delay that is measured on the node's own clock.
    pub fn after_own(&mut self, node: usize, delay: Duration, event: Event) {
        self.after(self.machines[node].clock.lasts(delay), event);
    }
    pub fn say(&mut self, text: impl AsRef<str>) {
        let time = self.now.since(self.began).as_micros();
        self.transcript.push(format!("{:>4}.{:03} {}", time / 1_000_000, time / 1000 % 1000, text.as_ref()));
    }

    /// Advances virtual time by `time`. Fails as soon as an invariant is violated.
    pub fn run_for(&mut self, time: Duration) -> Result<(), String> {
        let end = self.now + time;
        self.run_until(end, |_| false).map(|_| ())
    }

    /// Advances virtual time until `done` is true or `end` is reached. Returns whether `done` became true.
    pub fn run_until(&mut self, end: Tick, done: impl Fn(&World) -> bool) -> Result<bool, String> {
        loop {
            if done(self) {
                return Ok(true);
            }
            let next = self.queue.next_time().unwrap_or(end).min(end);
            self.now = self.raft.advance(next);
            if self.raft.take_changed() {
                self.on_consensus();
                self.check()?;
            }
            if let Some(event) = self.queue.pop_due(self.now) {
                self.handle(event);
                self.check()?;
            } else if self.now >= end {
                return Ok(done(self));
            }
        }
    }

    /// Like `run_until`, for a condition that does not depend on rows or positions.
    pub fn run_until_state(&mut self, end: Tick, done: impl Fn(&World) -> bool) -> Result<bool, String> {
        let checked = std::cell::Cell::new(None);
        self.run_until(end, |world| checked.replace(Some(world.changes)) != Some(world.changes) && done(world))
    }

    fn check(&mut self) -> Result<(), String> {
        crate::invariants::check(self).map_err(|broken| {
            self.say(format!("BROKEN {broken}"));
            broken
        })
    }

    fn handle(&mut self, event: Event) {
        self.changes += u64::from(!event.is_traffic());
        if let Some(machine) = event.machine().and_then(|n| self.machines.get_mut(n))
            && machine.frozen
        {
            machine.deferred.push(event);
            return;
        }
        let Some(event) = self.hold_if_hung(event) else { return };
        match event {
            Event::Probe { node, session } => self.on_probe(node, session),
            Event::Heartbeat { node, session } => self.on_heartbeat(node, session),
            Event::Act { node, session, serial } => self.on_act(node, session, serial),
            Event::Report { to, from, report } => self.on_report(to, from, *report),
            Event::ConnectionClosed { to, from, session } => self.on_connection_closed(to, from, session),
            Event::Turn { node, serial } => self.on_turn(node, serial),
            Event::Outcome { node, ticket, outcome } => self.end_proposal(node, ticket, *outcome),
            Event::Wire { from, to, connection, message } => self.on_wire(from, to, connection, message),
            Event::Postgres { node, run, what } => self.on_postgres(node, run, what),
            Event::Lease { from, to, message } => self.on_lease_message(from, to, message),
            Event::Confirmed { ticket, confirmed } => self.on_confirmed(ticket, confirmed),
            Event::Client { client, what } => self.on_client(client, what),
            Event::ToPostgres { client, to, row } => self.on_write(client, to, row),
            Event::ToClient { client, from, row, answer } => self.on_answer(client, from, row, answer),
            Event::Excerpt { node } => self.on_excerpt(node),
            Event::Fault(fault) => self.inflict(fault),
            Event::Gateway { node } => self.on_gateway(node),
            Event::KeepSessions => self.on_keep_sessions(),
        }
    }

    pub fn session(&self, node: usize) -> Option<u64> {
        self.machines[node].daemon.as_ref().map(|daemon| daemon.session)
    }

    /// Handles a change in Raft: some node has applied an entry, or sees another Raft leader.
    fn on_consensus(&mut self) {
        self.changes += 1;
        let before = self.record.revision;
        for n in 0..self.machines.len() {
            let record = self.raft.record(n);
            if record.revision > self.record.revision {
                self.past.push_back(std::mem::replace(&mut self.record, record));
                if self.past.len() > PAST_MAX {
                    self.past.pop_front();
                }
            }
        }
        if self.record.revision != before {
            self.note_epoch();
            self.transcribe_events();
            crate::coverage::count_activities(self);
        }
        for (ticket, confirmed) in self.raft.take_confirmed() {
            self.on_confirmed(ticket, confirmed);
        }
        for (ticket, outcome) in self.raft.take_outcomes() {
            self.on_outcome(ticket, outcome);
        }
        for n in 0..self.machines.len() {
            if self.machines[n].frozen {
                continue;
            }
            self.update_controller(n);
            self.follow_record(n);
        }
    }

    /// Makes a node look at its members after a change in Raft. Only the runs of `--combined` skip a node for which nothing has changed.
    fn follow_record(&mut self, n: usize) {
        let (revision, leader) = (self.raft.record(n).revision, self.raft.leader_known_to(n));
        let Some(daemon) = self.machines[n].daemon.as_mut() else { return self.touch(n) };
        let is_news = std::mem::replace(&mut daemon.followed, revision) != revision || daemon.reports_to != leader;
        if is_news || !self.is_combined {
            self.wake_gateway(n);
            self.touch(n);
        }
    }

    /// Counts the reason for each new epoch, and notes whether the leader has changed.
    fn note_epoch(&mut self) {
        let Some(cluster) = self.cluster() else { return };
        let (epoch, leadership) = (cluster.epoch, cluster.leadership.clone());
        let reason = match leadership {
            Leadership::Electing { reason, .. } => Some(reason),
            _ if epoch.0 == 1 => Some(EpochReason::Created),
            _ => None,
        };
        if let Some(reason) = reason.filter(|_| epoch > self.checks.noted_epoch) {
            self.checks.noted_epoch = epoch;
            self.count(crate::coverage::of_change(reason));
        }
        if let Leadership::Confirmed { leader } = leadership {
            let first = *self.checks.first_leader.get_or_insert(leader);
            self.checks.changed_leader |= first != leader;
        }
    }

    /// Writes the record's new events to the transcript.
    fn transcribe_events(&mut self) {
        let (record, seen) = (self.record.clone(), self.seen_events);
        self.seen_events = record.next_event;
        for event in record.events.range(record.events.partition_point(|event| event.sequence < seen)..) {
            let kind = event.kind.as_str();
            if ["deployment_founded", "node_joined", "join_token_made"].contains(&kind) {
                continue;
            }
            self.count(format!("event: {kind}"));
            let other = event.cluster.filter(|id| *id != CLUSTER).map(|_| "other");
            self.say(format!("{:<9} {kind}: {}", other.unwrap_or("record"), event.message));
        }
    }

    pub fn thaw(&mut self, n: usize) {
        if !self.machines[n].frozen {
            return;
        }
        self.machines[n].frozen = false;
        self.raft.thaw(n);
        self.enforce_lease_after_thaw(n);
        for event in std::mem::take(&mut self.machines[n].deferred) {
            self.at(self.now, event);
        }
        self.note_stall(n);
        self.update_controller(n);
        self.touch(n);
    }
}

/// The record entry for a new member on machine `n`.
pub(crate) fn member_record(n: usize) -> MemberRecord {
    MemberRecord {
        id: member_id(n),
        name: World::member_name(n),
        node: node_id(n),
        volume: VolumeId::from_u128(n as u128 + 1),
        incarnation: 1,
        restarts: 0,
        standing: Default::default(),
    }
}

fn founding(places: &[Place], members: usize, spec: ClusterSpec) -> Vec<Command> {
    let at = WallTime(0);
    let node = |n: usize| NodeRecord {
        id: node_id(n),
        name: format!("n{}", n + 1),
        host: format!("10.0.0.{}", n + 1),
        port: 7480,
        region: places[n].region.clone(),
        zone: places[n].zone.clone(),
        labels: Default::default(),
        client_address: None,
        processor: Default::default(),
        postgres_majors: vec![15, 17],
        pools: vec!["default".into()],
        joined_at: at,
        service: Default::default(),
    };
    let deployment = Deployment {
        id: DEPLOYMENT,
        created_at: at,
        ca_cert_pem: String::new(),
        ca_key_pem: Secret::default(),
        admin_token_sha256: String::new(),
        port_first: 6000,
        port_last: 6999,
        more_ports: Vec::new(),
        lease_ms: 10_000,
    };
    let mut commands = vec![Command::Found { at, deployment, node: node(0) }];
    for n in 1..places.len() {
        let token = pgstead_types::record::JoinToken {
            id: pgstead_types::TokenId::from_u128(n as u128),
            secret_sha256: String::new(),
            expires_at: WallTime(i64::MAX),
            used_by: None,
        };
        let id = token.id;
        commands.push(Command::AddJoinToken { at, token });
        commands.push(Command::AdmitNode { at, token: id, node: node(n) });
    }
    let secrets = ClusterSecrets {
        ca_cert_pem: String::new(),
        ca_key_pem: Secret::default(),
        server_cert_pem: String::new(),
        server_key_pem: Secret::default(),
        server_hosts: BTreeSet::new(),
        owner_password: Secret::default(),
        consumer_password: None,
        roles: Default::default(),
        trust: Default::default(),
    };
    let cluster = NewCluster {
        id: CLUSTER,
        operation: OperationId::from_u128(1),
        spec,
        postgres_major: 15,
        ports: ClusterPorts { postgres: 6000, read_write: 6001, read_only: 6002 },
        secrets,
        members: (0..members).map(member_record).collect(),
    };
    commands.push(Command::CreateCluster { at, cluster: Box::new(cluster) });
    commands
}
