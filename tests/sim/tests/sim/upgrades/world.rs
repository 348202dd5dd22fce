//! Three hosts with the real record, the real controller and the real agent. Each host sees the record late, and sends its reports late.

use super::logical::Task;
use super::member::{Entry, Member};
use pgstead_agent::Action;
use pgstead_core::{Memory, Observed, Policy};
use pgstead_sim::rng::Rng;
use pgstead_types::record::*;
use pgstead_types::report::following::SourceProblem;
use pgstead_types::report::*;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::upgrades::{Handover, Upgrade, UpgradeStage};
use pgstead_types::{ClusterId, MemberId, NodeId, OperationId, SnapshotId, Tick, VolumeId, WallTime};
use serde_json::{from_value, json};
use std::collections::BTreeMap;
use std::rc::Rc;

const TICK_MS: u64 = 50;

#[derive(Default)]
pub struct Host {
    /// The index of the record that this host has applied.
    pub applied: usize,
    pub session: u64,
    /// The daemon is gone or cut off until this tick. Its Postgres servers may still run.
    pub away_until: u64,
}

pub struct World {
    pub rng: Rng,
    pub tick: u64,
    /// The record after each entry.
    records: Vec<Rc<Record>>,
    pub hosts: BTreeMap<NodeId, Host>,
    pub members: BTreeMap<MemberId, Member>,
    pub observed: Observed,
    memories: BTreeMap<ClusterId, Memory>,
    /// Decisions on their way through Raft. Other entries can overtake them.
    pub proposed: Vec<Command>,
    pub tasks: Vec<Task>,
}

impl World {
    pub fn new(seed: u64) -> Self {
        let mut record = Record { form: MOVING, ..Record::default() };
        for number in 0..3 {
            let id = NodeId::from_u128(number);
            let node = json!({ "id": id, "name": format!("n{number}"), "host": "", "port": 1, "region": "r",
                "zone": number.to_string(), "postgres_majors": [15, 17], "pools": [], "joined_at": WallTime(0) });
            record.nodes.insert(id, from_value(node).expect("a node"));
        }
        let mut world = Self {
            rng: Rng::new(seed),
            tick: 0,
            hosts: record.nodes.keys().map(|id| (*id, Host::default())).collect(),
            records: vec![Rc::new(record)],
            members: BTreeMap::new(),
            observed: Observed::default(),
            memories: BTreeMap::new(),
            proposed: Vec::new(),
            tasks: Vec::new(),
        };
        let cluster =
            world.draft(ClusterSpec { logical_replication: true, ..ClusterSpec::named("app") }, NodeId::from_u128(0));
        world.apply(&Command::CreateCluster { at: WallTime(0), cluster }).expect("the first cluster fits");
        world
    }

    pub fn record(&self) -> Rc<Record> {
        self.records[self.records.len() - 1].clone()
    }

    pub fn apply(&mut self, command: &Command) -> Result<(), Refusal> {
        let mut record = (*self.record()).clone();
        record.apply(command)?;
        for cluster in record.clusters.values() {
            for member in cluster.members.values() {
                self.members.entry(member.id).or_insert_with(|| Member::new(cluster.id, member.id, member.node));
            }
        }
        self.members.retain(|_, member| record.clusters.contains_key(&member.seen.cluster));
        self.records.push(Rc::new(record));
        Ok(())
    }

    fn draft(&self, spec: ClusterSpec, first: NodeId) -> Box<NewCluster> {
        let number = self.records.len() as u128 * 4;
        let nodes = [first].into_iter().chain(self.hosts.keys().copied().filter(|node| *node != first));
        let member = |(node, id)| MemberRecord {
            id: MemberId::from_u128(id),
            name: format!("m{id}"),
            node,
            volume: VolumeId::from_u128(id),
            incarnation: 1,
            restarts: 0,
            standing: Standing::Settled,
        };
        let secrets = json!({ "ca_cert_pem": "", "ca_key_pem": "", "server_cert_pem": "", "server_key_pem": "",
            "server_hosts": [], "owner_password": "" });
        let port = number as u16;
        Box::new(NewCluster {
            id: ClusterId::from_u128(number),
            operation: OperationId::from_u128(number + 1),
            postgres_major: 15,
            ports: ClusterPorts { postgres: port, read_write: port + 1, read_only: port + 2 },
            secrets: self
                .record()
                .cluster_named("app")
                .map_or(from_value(secrets).expect("secrets"), |app| app.secrets.clone()),
            members: nodes.zip(number..).take(spec.members.into()).map(member).collect(),
            spec,
        })
    }

    pub fn advance(&mut self) {
        self.tick += 1;
        self.observed.now = Tick::from_millis(self.tick * TICK_MS);
        self.observed.wall = WallTime((self.tick * TICK_MS) as i64);
        for command in std::mem::take(&mut self.proposed) {
            // A refused decision is made again from the newer record.
            let _ = self.apply(&command);
        }
        self.stream(70);
        for node in Vec::from_iter(self.hosts.keys().copied()) {
            if self.hosts[&node].away_until <= self.tick {
                self.run_host(node);
            }
        }
        self.decide();
        self.run_links();
    }

    pub fn replace_controller(&mut self) {
        let Observed { now, wall, .. } = self.observed;
        self.observed = Observed { now, wall, since: now, elected: now, ..Observed::default() };
        self.memories.clear();
        self.tasks.iter_mut().for_each(|task| task.depose(self.tick + self.rng.below(100)));
    }

    fn decide(&mut self) {
        let (record, policy, at) = (self.record(), Policy::default(), self.observed.wall);
        self.observed.revision = record.revision;
        for cluster in record.clusters.values() {
            let plan =
                pgstead_core::decide(cluster, &self.observed, &policy, self.memories.entry(cluster.id).or_default());
            let (cluster, revision) = (cluster.id, cluster.revision);
            self.proposed.extend(plan.change.map(|change| Command::ChangeCluster { at, cluster, revision, change }));
            self.proposed.extend(plan.ended.map(|(operation, failure)| Command::EndOperation {
                at,
                operation,
                failure,
            }));
        }
        for upgrade in record.running_upgrades() {
            let change = pgstead_core::decide_upgrade(&record, upgrade, &self.observed, &policy);
            self.proposed.extend(change.map(|change| Command::Upgrade { at, operation: upgrade.operation, change }));
            if upgrade.stage == UpgradeStage::Forking {
                self.fork(&record.clusters[&upgrade.of], upgrade);
            }
        }
    }

    fn fork(&mut self, old: &ClusterRecord, upgrade: &Upgrade) -> Option<()> {
        let leader = old.leader().filter(|_| old.is_confirmed())?;
        let data = self.members[&leader.id].data.clone()?;
        let (name, members) = (format!("copy-{}", self.tick), if upgrade.is_rehearsing() { 1 } else { 3 });
        let cluster = self.draft(ClusterSpec { name, members, ..old.spec.clone() }, leader.node);
        let (first, at) = (cluster.members[0].current(), self.observed.wall);
        let forked = json!({ "cluster": old.id, "name": "app", "member": leader.id, "snapshot": SnapshotId::from_u128(1),
            "taken": at, "first": first.member });
        let forked = from_value(forked).expect("the other fields have defaults");
        self.apply(&Command::ForkForUpgrade { at, operation: upgrade.operation, cluster, forked })
            .expect("the copy fits");
        self.members.get_mut(&first.member)?.copy_from(&data, first);
        Some(())
    }

    fn run_host(&mut self, node: NodeId) {
        let host = self.hosts.get_mut(&node).expect("a host");
        host.applied = (host.applied + self.rng.below(4) as usize).min(self.records.len() - 1);
        let (record, session) = (self.records[host.applied].clone(), host.session);
        let members = record
            .clusters_on(node)
            .filter_map(|(cluster, member)| self.run_member(&record, cluster, member.id))
            .collect();
        if self.rng.chance(70) {
            let empty = json!({ "node": node, "session": session, "sequence": self.tick, "revision": record.revision, "members": [] });
            let report = NodeReport { members, ..from_value(empty).expect("the other fields have defaults") };
            self.observed.receive_report(report, self.observed.now);
        }
    }

    fn run_member(&mut self, record: &Record, cluster: &ClusterRecord, id: MemberId) -> Option<MemberReport> {
        let member = self.members.get_mut(&id)?;
        member.observe(cluster);
        if let Some(Upgrade { copy: Some(copy), stage, .. }) = record.running_upgrade_of(cluster.id) {
            let seen = member.seen.conversion.get_or_insert_default();
            seen.handover = Some(Handover { copy: *copy, stage: *stage, slots: Vec::new(), obstacles: Vec::new() });
            seen.is_analyzed = *stage == UpgradeStage::Analyzing;
        }
        let report = member.seen.clone();
        match pgstead_agent::decide(cluster, id, &report).action.filter(|_| self.rng.chance(70)) {
            Some(Action::Clone { incarnation, from, .. } | Action::Rewind { incarnation, from, .. }) => {
                let is_up = |source: &&Member| !matches!(source.seen.postgres, PostgresSeen::Down { .. });
                if let Some(data) = self.source(&report, from).filter(is_up).and_then(|source| source.data.clone()) {
                    self.members.get_mut(&id)?.copy_from(&data, incarnation);
                }
            }
            Some(Action::StopCleanly { .. }) if report.as_primary().is_some() => {
                let data = member.data.as_mut()?;
                let clean = Some(CleanStop { timeline: data.end().timeline, checkpoint: data.end().lsn });
                data.append(Entry::Checkpoint);
                self.stream(90);
                self.members.get_mut(&id)?.seen.postgres = PostgresSeen::Down { clean };
            }
            Some(action) => member.execute(cluster, action),
            None => {}
        }
        Some(report)
    }

    /// A head that names itself means the old cluster's leader.
    fn source(&self, of: &MemberReport, named: MemberId) -> Option<&Member> {
        let record = self.record();
        let old_leader =
            || record.clusters.get(&record.clusters[&of.cluster].conversion.as_ref()?.of)?.leadership.leader();
        self.members.get(&if named == of.member { old_leader()? } else { named })
    }

    /// Connects each standby that its upstream admits, and sends it the new WAL with a chance of `percent`.
    fn stream(&mut self, percent: u64) {
        let mut senders: BTreeMap<MemberId, Vec<SenderSeen>> = BTreeMap::new();
        for id in Vec::from_iter(self.members.keys().copied()) {
            if let Some((from, sender)) = self.stream_to(id, percent) {
                senders.entry(from).or_default().push(sender);
            }
        }
        for (id, member) in &mut self.members {
            if let PostgresSeen::Primary(primary) = &mut member.seen.postgres {
                primary.senders = senders.remove(id).unwrap_or_default();
            }
        }
    }

    fn stream_to(&mut self, id: MemberId, percent: u64) -> Option<(MemberId, SenderSeen)> {
        let seen = &self.members[&id].seen;
        let (upstream, incarnation) = (seen.as_standby()?.upstream?, seen.incarnation()?);
        let is_head = upstream.source() == id;
        let admits = |source: &&Member| match &source.seen.postgres {
            PostgresSeen::Primary(it) => {
                it.admitted.contains(&incarnation) && (is_head || it.epoch == Some(upstream.epoch))
            }
            PostgresSeen::Standby(it) => it.relays_to.contains(&incarnation),
            _ => false,
        };
        let source =
            self.source(seen, upstream.source()).filter(admits).and_then(|it| Some((it.seen.member, it.data.clone()?)));
        let Member { data: Some(data), seen, .. } = self.members.get_mut(&id)? else { return None };
        let PostgresSeen::Standby(standby) = &mut seen.postgres else { return None };
        standby.receiver = None;
        let (from, sent) = source.filter(|(_, sent)| sent.identity.postgres_major == data.identity.postgres_major)?;
        if let Some(following) = &mut seen.following {
            following.problem = SourceProblem::between(&data.history(), sent.history()).filter(|_| is_head);
        }
        standby.receiver =
            Some(sent.wal.starts_with(&data.wal).then_some(ReceiverSeen { streaming: true, silent_ms: 0 })?);
        if self.rng.chance(percent) {
            data.wal = sent.wal;
        }
        let (name, flushed) = (incarnation.to_string(), Some(data.end().lsn));
        Some((from, SenderSeen { name, incarnation: Some(incarnation), streaming: true, flushed, replayed: flushed }))
    }
}
