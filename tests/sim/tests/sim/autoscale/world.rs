//! A closed loop around the real autoscaler and the real record: a load is spread over the members that serve, the nodes report it, and
//! each recorded step changes the next report. Elections and copies are not simulated here; a reader simply serves after `copy_s`.

use pgstead_core::{Autoscaler, Observed};
use pgstead_sim::rng::Rng;
use pgstead_types::autoscale::{Resource, ScalingStep, Verdict};
use pgstead_types::record::{
    ClusterChange, ClusterPorts, ClusterRecord, Command, Duty, Leadership, MemberRecord, NewCluster, Record, Refusal,
};
use pgstead_types::report::{MemberReport, NodeReport};
use pgstead_types::resources::{Cpus, Figures, HalfHour, MemberUsage, NodeCapacity, NodeUsage, Peak, Permille};
use pgstead_types::{Bytes, ClusterId, Finding, MemberId, NodeId, OperationId, Tick, VolumeId, WallTime};
use serde_json::{Value, from_value, json};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub const MINUTE: u64 = 60;
pub const HOUR: u64 = 60 * MINUTE;
pub const DAY: u64 = 24 * HOUR;
pub const GB: u64 = 1 << 30;
pub const APP: ClusterId = ClusterId::from_u128(1);
/// The interval of reports and rounds in a large deployment.
const ROUND_S: u64 = 20;
const NODES: u128 = 8;

/// The work that clients give to each cluster. CPU is in thousandths of a core.
#[derive(Clone, Copy, Default)]
pub struct Work {
    /// Shared among the standbys. Each 10 of it come with one session.
    pub reads: u64,
    /// The leader's CPU. Every standby needs half as much to replay it.
    pub writes: u64,
    /// A member with less memory than this thrashes.
    pub working_set: u64,
    pub pinned: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Change {
    pub at_s: u64,
    pub cluster: ClusterId,
    pub resource: Resource,
    pub to: u64,
}

/// The memory of a member's node.
#[derive(Default)]
struct Meter {
    /// CPU and clients' CPU during the last 5 min.
    recent: VecDeque<[u64; 2]>,
    peaks: BTreeMap<HalfHour, Peak>,
}

pub struct World {
    pub record: Record,
    pub autoscaler: Autoscaler,
    pub now_s: u64,
    pub copy_s: u64,
    /// Each load varies by up to this much from round to round.
    pub noise_percent: u64,
    pub capacity: NodeCapacity,
    /// This node sends no reports.
    pub silent: Option<NodeId>,
    /// This node reports, but acts on no change of the record.
    pub stalled: Option<NodeId>,
    pub volume_size: Option<Bytes>,
    pub changes: Vec<Change>,
    pub last_entry: Option<Command>,
    pub findings: Vec<Finding>,
    /// The time in which a member needed more CPU or memory than it had reserved.
    pub overloaded_s: u64,
    pub reader_s: u64,
    observed: Observed,
    blank: (NodeReport, MemberReport),
    meters: BTreeMap<MemberId, Meter>,
    copied_at_s: BTreeMap<MemberId, u64>,
    rng: Rng,
}

fn member(cluster: ClusterId, node: u128) -> MemberRecord {
    let id = cluster.as_uuid().as_u128() * 100 + node;
    MemberRecord {
        id: MemberId::from_u128(id),
        name: format!("m-{id}"),
        node: NodeId::from_u128(node),
        volume: VolumeId::from_u128(id),
        incarnation: 1,
        restarts: 0,
        standing: Default::default(),
    }
}

fn parse<T: serde::de::DeserializeOwned>(value: Value) -> T {
    from_value(value).expect("the test's JSON fits its type")
}

impl World {
    /// Eight nodes, and the cluster `APP` with these keys in its spec.
    pub fn with(spec: Value) -> Self {
        let mut record = Record::default();
        for number in 1..=NODES {
            let id = NodeId::from_u128(number);
            let node = json!({ "id": id, "name": format!("n{number}"), "host": "h", "port": 1, "region": "r", "zone": "z",
                "postgres_majors": [15], "pools": ["default"], "joined_at": WallTime(0) });
            record.nodes.insert(id, parse(node));
        }
        record.apply(&Command::BeginFleet { at: WallTime(0) }).expect("a new record takes any format");
        let node = json!({ "node": NodeId::from_u128(1), "session": 1, "sequence": 0, "revision": 0, "members": [] });
        let member = json!({ "cluster": APP, "member": MemberId::from_u128(1), "volume_present": true, "data": "absent",
            "promised": 0, "postgres": "starting" });
        let mut world = Self {
            record,
            autoscaler: Autoscaler::default(),
            now_s: 0,
            copy_s: 10 * MINUTE,
            noise_percent: 0,
            capacity: NodeCapacity::of(Cpus::whole(16), Bytes(64 * GB)),
            silent: None,
            stalled: None,
            volume_size: None,
            changes: Vec::new(),
            last_entry: None,
            findings: Vec::new(),
            overloaded_s: 0,
            reader_s: 0,
            observed: Observed::default(),
            blank: (parse(node), parse(member)),
            meters: BTreeMap::new(),
            copied_at_s: BTreeMap::new(),
            rng: Rng::new(1),
        };
        world.add_cluster(spec).expect("the default project has no quota");
        world
    }

    /// Adds a serving cluster on the first three nodes. The first node leads.
    pub fn add_cluster(&mut self, mut spec: Value) -> Result<ClusterId, Refusal> {
        let number = self.record.clusters.len() as u16 + 1;
        let (id, port) = (ClusterId::from_u128(number.into()), 6000 + 3 * number);
        spec["name"] = format!("app{number}").into();
        let members: Vec<MemberRecord> = (1..=3).map(|node| member(id, node)).collect();
        let new = NewCluster {
            id,
            operation: OperationId::from_u128(number.into()),
            spec: parse(spec),
            postgres_major: 15,
            ports: ClusterPorts { postgres: port, read_write: port + 1, read_only: port + 2 },
            secrets: parse(json!({ "ca_cert_pem": "", "ca_key_pem": "", "server_cert_pem": "", "server_key_pem": "",
                "server_hosts": [], "owner_password": "" })),
            members: members.clone(),
        };
        self.record.apply(&Command::CreateCluster { at: WallTime(0), cluster: Box::new(new) })?;
        let cluster = self.cluster_mut(id);
        (cluster.leadership, cluster.creating) = (Leadership::Confirmed { leader: members[0].id }, None);
        cluster.configs[0].sync_set.members = members[1..].iter().map(MemberRecord::current).collect();
        Ok(id)
    }

    pub fn app(&self) -> &ClusterRecord {
        &self.record.clusters[&APP]
    }
    pub fn cluster_mut(&mut self, id: ClusterId) -> &mut ClusterRecord {
        self.record.clusters.get_mut(&id).expect("the cluster exists")
    }
    pub fn now(&self) -> Tick {
        Tick::from_millis(self.now_s * 1000)
    }
    fn wall(&self) -> WallTime {
        WallTime((self.now_s * 1000) as i64)
    }
    pub fn amounts(&self, resource: Resource) -> Vec<u64> {
        self.changes.iter().filter(|change| change.resource == resource).map(|change| change.to).collect()
    }
    pub fn verdict(&self) -> Verdict {
        self.autoscaler.explain(self.app()).expect("there was a round").resources[0].verdict
    }
    pub fn events(&self, kind: &str) -> Vec<String> {
        self.record.events.iter().filter(|event| event.kind == kind).map(|event| event.message.clone()).collect()
    }

    pub fn change_controller(&mut self) {
        (self.autoscaler, self.observed) = Default::default();
        self.observed.elected = self.now();
    }

    /// Runs for `time_s`. `trace` gets the seconds since the start of this call.
    pub fn run(&mut self, time_s: u64, trace: impl Fn(u64) -> Work) {
        for round in 0..time_s / ROUND_S {
            self.now_s += ROUND_S;
            self.build_readers();
            self.report(trace(round * ROUND_S));
            self.decide();
            self.check_invariants();
        }
    }

    fn build_readers(&mut self) {
        let cluster = self.record.clusters.get_mut(&APP).expect("the cluster exists");
        for node in 4..=NODES {
            let reader = member(APP, node);
            if node - 3 <= u128::from(cluster.extras.readers) {
                let is_copied = self.now_s >= *self.copied_at_s.entry(reader.id).or_insert(self.now_s + self.copy_s);
                cluster.extras.duties.insert(reader.id, if is_copied { Duty::Reader } else { Duty::Warm });
                cluster.members.insert(reader.id, reader);
                self.reader_s += ROUND_S;
            } else {
                cluster.extras.duties.remove(&reader.id);
                cluster.members.remove(&reader.id);
                self.copied_at_s.remove(&reader.id);
                self.meters.remove(&reader.id);
            }
        }
    }

    fn report(&mut self, work: Work) {
        let percent = 100 - self.noise_percent + self.rng.below(2 * self.noise_percent + 1);
        let work = Work { reads: work.reads * percent / 100, writes: work.writes * percent / 100, ..work };
        let (now, half_hour, mut is_overloaded) = (self.now(), HalfHour::of(self.wall()), false);
        for node in (1..=NODES).map(NodeId::from_u128).filter(|node| Some(*node) != self.silent) {
            let mut report = NodeReport { node, sequence: self.now_s, ..self.blank.0.clone() };
            let mut usage = NodeUsage { capacity: self.capacity, every_ms: 20_000, at: now, ..NodeUsage::default() };
            for (cluster, member) in self.record.clusters_on(node) {
                let used = self.meters.entry(member.id).or_default().measure(cluster, member.id, work, half_hour);
                is_overloaded |= used.short.cpu > cluster.cpu_of(member.id) || used.short.refaults > Some(0);
                usage.members.insert(member.id, used);
                let revision = if self.stalled == Some(node) { 0 } else { cluster.revision };
                let (cluster, member, volume_size) = (cluster.id, member.id, self.volume_size);
                report.members.push(MemberReport { cluster, member, revision, volume_size, ..self.blank.1.clone() });
            }
            report.usage = Some(Arc::new(usage));
            self.observed.receive_report(report, now);
        }
        self.overloaded_s += if is_overloaded { ROUND_S } else { 0 };
    }

    fn decide(&mut self) {
        let (now, at) = (self.now(), self.wall());
        let round = self.autoscaler.decide(&self.record, &self.observed, now, at);
        for (cluster, revision, step) in round.steps {
            if let ScalingStep::Resize { resource, to, .. } = step {
                self.changes.push(Change { at_s: self.now_s, cluster, resource, to });
            }
            let entry = Command::ChangeCluster { at, cluster, revision, change: ClusterChange::Autoscale { step } };
            self.record.apply(&entry).expect("the record accepts every step of the autoscaler");
            self.last_entry = Some(entry);
        }
        self.record.apply(&Command::Notices { at, notices: round.notices }).expect("the record has notices");
        self.findings = round.findings;
    }

    fn check_invariants(&self) {
        for node in self.record.nodes.keys() {
            assert_eq!(self.record.reserved_on(*node).shortage_in(self.capacity.reservable()), None);
        }
        for cluster in self.record.clusters.values() {
            let Some(leader) = cluster.leadership.leader() else { continue };
            for &standby in cluster.members.keys() {
                assert!(cluster.cpu_of(standby) >= cluster.cpu_of(leader), "a failover would lose CPU");
                assert!(
                    cluster.memory_limit_of(standby) >= cluster.memory_limit_of(leader),
                    "a failover would lose memory"
                );
            }
        }
    }
}

impl Meter {
    fn measure(&mut self, cluster: &ClusterRecord, member: MemberId, work: Work, at: HalfHour) -> MemberUsage {
        let serving = cluster.readable_standbys();
        let standbys = serving.contains(&member).then_some(serving.len() as u64);
        let (clients, replay) = match cluster.leadership.leader() == Some(member) {
            true => (work.writes, 0),
            false => (standbys.map_or(0, |count| work.reads / count), work.writes / 2),
        };
        self.recent.push_front([clients + replay, clients]);
        self.recent.truncate((5 * MINUTE / ROUND_S) as usize);
        let [cpu, reads] =
            [0, 1].map(|place| self.recent.iter().map(|one| one[place]).sum::<u64>() / self.recent.len() as u64);
        let peak = Peak {
            at,
            cpu: Some(Cpus::from_thousandths(cpu)),
            standbys_cpu: standbys.map(|count| Cpus::from_thousandths(reads * count)),
            standbys_sessions: standbys.map(|count| (reads * count / 10) as u32),
        };
        self.peaks.entry(at).and_modify(|held| *held = held.raised_to(peak)).or_insert(peak);
        let thrashes = cluster.memory_limit_of(member).is_some_and(|limit| limit.0.0 < work.working_set);
        let short = Figures {
            cpu: Some(Cpus::from_thousandths(clients + replay)),
            client_cpu: Some(Cpus::from_thousandths(clients)),
            sessions: Some((clients / 10) as u32),
            memory: Some(Bytes(work.pinned)),
            refaults: Some(if thrashes { 5000 } else { 0 }),
            memory_wait: Some(Permille(if thrashes { 50 } else { 0 })),
            ..Figures::default()
        };
        let peaks = at.precedents().filter_map(|earlier| self.peaks.get(&earlier).copied()).collect();
        MemberUsage { short, peaks, ..MemberUsage::default() }
    }
}
