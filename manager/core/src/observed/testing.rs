//! A builder for the controller's unit tests. `world().leader("a").standby("b", lag(0))` is a healthy, confirmed cluster, and each
//! further call changes one thing about it.

use super::*;
use pgstead_types::record::{
    ClusterChange, ClusterPorts, ClusterSecrets, Command, EpochConfig, EpochReason, HistoryEntry, Leadership,
    Lifecycle, MemberRecord, Record, Refusal, Restart, Switchover, SyncSet,
};
use pgstead_types::report::{
    CleanStop, DataIdentity, DataSeen, LeaseSeen, PostgresSeen, PrimarySeen, PromiseAnswer, ReceiverSeen, SenderSeen,
    SetBy,
};
use pgstead_types::spec::{ClusterSpec, Durability};
use pgstead_types::{ClusterId, Incarnation, Lsn, OperationId, Position, Secret, Timeline, VolumeId, WallTime};
use std::collections::BTreeMap;

use crate::decide::decide;
use crate::memory::{HealthySince, Memory};
use crate::plan::Plan;
use std::collections::BTreeSet;

/// The LSN at which every member's WAL ends, unless a test says otherwise.
pub(crate) const END: u64 = 1000;
/// The LSN at which timeline 2, the timeline of epoch 1, begins.
pub(crate) const FORK: u64 = 500;
pub(crate) const OPERATION: OperationId = OperationId::from_u128(7);

pub(crate) struct World {
    pub record: ClusterRecord,
    pub observed: Observed,
    pub policy: Policy,
    pub memory: Memory,
}

/// A standby's distance behind the leader, in bytes.
pub(crate) fn lag(bytes: u64) -> u64 {
    bytes
}
pub(crate) fn member(name: &str) -> MemberId {
    MemberId::from_u128(u128::from(name.as_bytes()[0]))
}
pub(crate) fn node(name: &str) -> NodeId {
    NodeId::from_u128(u128::from(name.as_bytes()[0]))
}
pub(crate) fn incarnation(name: &str, number: u32) -> Incarnation {
    Incarnation { member: member(name), number }
}
pub(crate) fn at(timeline: u32, lsn: u64) -> Position {
    Position { timeline: Timeline(timeline), lsn: Lsn(lsn) }
}
pub(crate) fn set(names: &[&str], needed: u8) -> SyncSet {
    SyncSet { members: names.iter().map(|name| incarnation(name, 1)).collect(), needed }
}

pub(crate) fn world() -> World {
    let secrets = ClusterSecrets {
        ca_cert_pem: String::new(),
        ca_key_pem: Secret::default(),
        server_cert_pem: String::new(),
        server_key_pem: Secret::default(),
        server_hosts: Default::default(),
        owner_password: Secret::default(),
        consumer_password: None,
        roles: Default::default(),
        trust: Default::default(),
    };
    let record = ClusterRecord {
        id: ClusterId::from_u128(1),
        spec: ClusterSpec { members: 0, sync_replicas: Some(0), ..ClusterSpec::named("app") },
        revision: 10,
        created_at: WallTime(0),
        lifecycle: Lifecycle::Active,
        ports: ClusterPorts { postgres: 1, read_write: 2, read_only: 3 },
        postgres_major: 15,
        secrets,
        system_identifier: Some("7".into()),
        members: BTreeMap::new(),
        departed: BTreeMap::new(),
        epoch: Epoch(1),
        leadership: Leadership::Electing { reason: EpochReason::Created, preferred: None },
        configs: Vec::new(),
        history: Vec::new(),
        last_timeline: Timeline(2),
        switchover: None,
        restart: None,
        creating: None,
        planned: Default::default(),
        forced: Vec::new(),
        losses: Vec::new(),
        recovered: None,
        updating: None,
        moving: None,
        also_moving: Vec::new(),
        extras: Default::default(),
        fetch: None,
        upstreams: BTreeMap::new(),
        forked: None,
        returned: BTreeMap::new(),
        takes_place: None,
        aside: None,
        conversion: None,
        followers: Default::default(),
        unproven: None,
        user: None,
        scaled: Default::default(),
        following: None,
        seal: None,
        sleep: Default::default(),
        guests: Default::default(),
        differing: Default::default(),
        overrides: Default::default(),
        restored: None,
        sessions: None,
    };
    let now = Tick::from_millis(100_000);
    let observed = Observed { now, revision: 1, ..Observed::default() };
    World { record, observed, policy: Policy::default(), memory: Memory::default() }
}

impl World {
    fn add(&mut self, name: &str, postgres: PostgresSeen) {
        let id = member(name);
        let held = MemberRecord {
            id,
            name: name.into(),
            node: node(name),
            volume: VolumeId::from_u128(1),
            incarnation: 1,
            restarts: 0,
            standing: Default::default(),
        };
        self.record.members.insert(id, held);
        self.record.spec.members += 1;
        // The member has been healthy since time zero.
        self.memory.healthy.insert(id, HealthySince { epoch: Epoch(1), session: 1, since: Tick::from_millis(0) });
        let identity =
            DataIdentity { incarnation: incarnation(name, 1), system_identifier: "7".into(), postgres_major: 15 };
        let report = MemberReport {
            cluster: self.record.id,
            member: id,
            revision: self.record.revision,
            volume_present: true,
            volume_size: None,
            wal_volume_size: None,
            data: DataSeen::Present(identity),
            promised: self.record.epoch,
            answer: None,
            postgres,
            restarts: 0,
            checkpointed: None,
            rest: None,
            set_by: Some(SetBy { epoch: self.record.epoch, revision: self.record.revision }),
            lease: None,
            stopped: None,
            refusing: None,
            working: None,
            oldest_log: None,
            overrides: None,
            settings: None,
            fetched: None,
            slots: None,
            objects: None,
            limits: None,
            conversion: None,
            session: 1,
            kept: Default::default(),
            troubles: Vec::new(),
            findings: Vec::new(),
            following: None,
            trust_serial: 0,
            lacks_checksums: false,
            service: Default::default(),
            marks: None,
            lost: None,
        };
        let report = NodeReport {
            addresses: Default::default(),
            hooks: Default::default(),
            backups: Default::default(),
            node: node(name),
            session: 1,
            sequence: 1,
            revision: 1,
            members: vec![report],
            storage: None,
            round_trip_us: None,
            usage: None,
            version: None,
            started_at: None,
            software: None,
            dns: None,
            record_form: 0,
            findings: vec![],
            parking: Default::default(),
            trust: Default::default(),
        };
        let now = self.observed.now;
        self.observed.receive_report(report, now);
    }

    /// Adds the confirmed leader of epoch 1, on timeline 2.
    pub fn leader(mut self, name: &str) -> Self {
        let primary = PrimarySeen {
            epoch: Some(Epoch(1)),
            timeline: Timeline(2),
            flushed: Lsn(END),
            fork_lsn: Lsn(FORK),
            parent: None,
            end_of_recovery: Lsn(FORK + 100),
            access: ClientAccess::Open,
            read_only: false,
            sync_set: Some(SyncSet::default()),
            admitted: BTreeSet::new(),
            slots: BTreeSet::new(),
            senders: Vec::new(),
        };
        self.add(name, PostgresSeen::Primary(primary));
        self = self.enforces_lease(name);
        self.record.leadership = Leadership::Confirmed { leader: member(name) };
        self.record.configs.push(EpochConfig {
            epoch: Epoch(1),
            leader: incarnation(name, 1),
            timeline: Timeline(2),
            start: at(1, FORK),
            sync_set: SyncSet::default(),
            asynchronous: false,
            possible_loss: None,
            degraded: false,
            target: None,
        });
        self.record.history.push(HistoryEntry {
            epoch: Epoch(1),
            timeline: Timeline(2),
            parent: Timeline(1),
            fork_lsn: Lsn(FORK),
            end_of_recovery: Lsn(FORK + 100),
            leader: member(name),
            possible_loss: None,
        });
        self
    }

    /// Makes the cluster asynchronous, with an empty sync set.
    pub fn asynchronous(mut self) -> Self {
        self.record.spec.sync_replicas = None;
        self.record.spec.durability = Durability::Asynchronous;
        let config = self.record.configs.last_mut().expect("the test has made a leader");
        config.asynchronous = true;
        config.sync_set = SyncSet::default();
        self
    }
    /// The controller granted the member's node a lease `ago` before now.
    pub fn granted(mut self, name: &str, ago: Duration) -> Self {
        let at = Tick::from_millis(self.observed.now.as_millis() - ago.as_millis() as u64);
        let lease = self.policy.lease;
        self.observed.grant(node(name), at, lease);
        self
    }

    /// The member's node reports that its guard enforces a lease.
    fn enforces_lease(self, name: &str) -> Self {
        self.report(name, |report| report.lease = Some(LeaseSeen { remaining_ms: 9000 }))
    }

    /// Adds a standby that is in the sync set and streams from the leader of epoch 1.
    pub fn standby(mut self, name: &str, lag: u64) -> Self {
        let leader = self.record.configs[0].leader.member;
        let standby = StandbySeen {
            upstream: Some(Upstream::of(leader, Epoch(1))),
            receiver: Some(ReceiverSeen { streaming: true, silent_ms: 0 }),
            replayed: Lsn(END - lag),
            position: Some(at(2, END - lag)),
            expects: None,
            replay: None,
            may_have_had_more: false,
            relays_to: BTreeSet::new(),
            slots: BTreeSet::new(),
            unfinished: None,
            access: ClientAccess::Open,
        };
        self.add(name, PostgresSeen::Standby(standby));
        self.record.spec.sync_replicas = Some(1);
        let set = &mut self.record.configs[0].sync_set;
        set.members.insert(incarnation(name, 1));
        set.needed = 1;
        self.with_primary(|primary| {
            let loaded = primary.sync_set.get_or_insert_default();
            loaded.members.insert(incarnation(name, 1));
            loaded.needed = 1;
            primary.senders.push(SenderSeen {
                name: incarnation(name, 1).to_string(),
                incarnation: Some(incarnation(name, 1)),
                streaming: true,
                flushed: Some(Lsn(END - lag)),
                replayed: Some(Lsn(END - lag)),
            });
        })
    }

    /// Changes the reported state of the primary. If there are several, this changes the last one.
    pub fn with_primary(mut self, change: impl FnOnce(&mut PrimarySeen)) -> Self {
        let reports = self.observed.nodes.values_mut().flat_map(|seen| &mut seen.report.members);
        let primary = reports
            .filter_map(|report| match &mut report.postgres {
                PostgresSeen::Primary(primary) => Some(primary),
                _ => None,
            })
            .last();
        change(primary.expect("the test has made a primary"));
        self
    }
    pub fn report(mut self, name: &str, change: impl FnOnce(&mut MemberReport)) -> Self {
        change(&mut self.observed.nodes.get_mut(&node(name)).expect("the test has made it").report.members[0]);
        self
    }
    pub fn recorded(mut self, change: impl FnOnce(&mut ClusterRecord)) -> Self {
        change(&mut self.record);
        self
    }

    /// The member's node closed its connection long enough ago to count as gone.
    pub fn gone(mut self, name: &str) -> Self {
        let seen = self.observed.nodes.get_mut(&node(name)).expect("the test has made it");
        seen.connection = Connection::Closed { at: Tick::from_millis(90_000) };
        self
    }
    pub fn returned(mut self, name: &str) -> Self {
        self.observed.nodes.get_mut(&node(name)).expect("the test has made it").connection = Connection::Open;
        self
    }
    /// The member's node keeps its connection open, but has not reported for `time`.
    pub fn silent(mut self, name: &str, time: Duration) -> Self {
        let reported_at = Tick::from_millis(100_000 - time.as_millis() as u64);
        self.observed.nodes.get_mut(&node(name)).expect("the test has made it").reported_at = reported_at;
        self
    }
    pub fn down(self, name: &str, clean: Option<CleanStop>) -> Self {
        self.report(name, |report| report.postgres = PostgresSeen::Down { clean })
    }
    /// The standby has no WAL receiver, so it receives nothing from the leader.
    pub fn disconnected(self, name: &str) -> Self {
        self.on_standby(name, |standby| standby.receiver = None)
    }
    pub fn on_standby(self, name: &str, change: impl FnOnce(&mut StandbySeen)) -> Self {
        self.report(name, |report| match &mut report.postgres {
            PostgresSeen::Standby(standby) => change(standby),
            _ => panic!("{name} is no standby in this test"),
        })
    }
    pub fn lost_data(self, name: &str) -> Self {
        self.report(name, |report| {
            report.data = DataSeen::Lost { incarnation: incarnation(name, 1) };
            report.volume_present = false;
            report.postgres = PostgresSeen::Down { clean: None };
        })
    }
    /// The member has stopped its WAL receiver and promised `epoch` at `position`.
    pub fn promised(self, name: &str, epoch: u64, position: Position) -> Self {
        self.report(name, |report| {
            report.promised = Epoch(epoch);
            report.answer = Some(PromiseAnswer { epoch: Epoch(epoch), incarnation: incarnation(name, 1), position });
            report.postgres = PostgresSeen::Standby(StandbySeen {
                upstream: None,
                receiver: None,
                replayed: position.lsn,
                position: Some(position),
                expects: None,
                replay: None,
                may_have_had_more: false,
                relays_to: BTreeSet::new(),
                slots: BTreeSet::new(),
                unfinished: None,
                access: ClientAccess::Holding,
            });
        })
    }

    /// Opens the election of epoch 2.
    pub fn electing(mut self, reason: EpochReason, preferred: Option<&str>) -> Self {
        self.record.epoch = Epoch(2);
        self.record.leadership = Leadership::Electing { reason, preferred: preferred.map(member) };
        self
    }
    /// The operator forces a failover to the member in the next epoch.
    pub fn electing_forced(mut self, name: &str) -> Self {
        let (epoch, operation) = (self.record.epoch.next(), OPERATION);
        let (at, by, loss) = (WallTime(0), "ann".to_string(), Default::default());
        self.apply(ClusterChange::ForceEpoch { at, epoch, operation, to: member(name), by, loss })
            .expect("it is forced");
        self
    }
    /// Records the member as the chosen leader of epoch 2, to be promoted to timeline 3.
    pub fn chosen(mut self, name: &str, set: SyncSet) -> Self {
        self.record.epoch = Epoch(2);
        self.record.leadership = Leadership::Chosen { leader: member(name) };
        self.record.last_timeline = Timeline(3);
        let start = at(2, END);
        let leader = incarnation(name, 1);
        let asynchronous = self.record.spec.is_asynchronous();
        self.record.configs.push(EpochConfig {
            epoch: Epoch(2),
            leader,
            timeline: Timeline(3),
            start,
            sync_set: set,
            target: None,
            degraded: false,
            asynchronous,
            possible_loss: None,
        });
        self
    }
    /// The member reports that it runs as the primary of epoch 2.
    pub fn promotes(self, name: &str) -> Self {
        self.enforces_lease(name).report(name, |report| {
            report.postgres = PostgresSeen::Primary(PrimarySeen {
                epoch: Some(Epoch(2)),
                timeline: Timeline(3),
                flushed: Lsn(END + 100),
                fork_lsn: Lsn(END),
                parent: None,
                end_of_recovery: Lsn(END + 100),
                access: ClientAccess::Holding,
                read_only: false,
                sync_set: None,
                admitted: BTreeSet::new(),
                slots: BTreeSet::new(),
                senders: Vec::new(),
            });
        })
    }
    /// Records the member's promotion.
    pub fn noted(mut self, name: &str) -> Self {
        self.record.leadership = Leadership::Promoted { leader: member(name) };
        self.record.history.push(HistoryEntry {
            epoch: Epoch(2),
            timeline: Timeline(3),
            parent: Timeline(2),
            fork_lsn: Lsn(END),
            end_of_recovery: Lsn(END + 100),
            leader: member(name),
            possible_loss: None,
        });
        self
    }
    pub fn switchover(mut self, from: &str, to: &str, draining: bool) -> Self {
        let (from, to, epoch) = (member(from), member(to), Epoch(1));
        self.record.switchover =
            Some(Switchover { operation: OPERATION, from, to, epoch, draining, for_restart: false });
        self
    }
    pub fn restart(mut self, remaining: &[&str], current: Option<&str>) -> Self {
        let remaining = remaining.iter().map(|name| member(name)).collect();
        let current = current.map(member);
        self.record.restart = Some(Restart { operation: OPERATION, remaining, current, leader_restarted_in: None });
        self
    }

    pub fn later(mut self, time: Duration) -> Self {
        self.observed.now = self.observed.now + time;
        let now = self.observed.now;
        for seen in self.observed.nodes.values_mut().filter(|seen| seen.connection == Connection::Open) {
            seen.reported_at = now;
        }
        self
    }
    pub fn decide(&mut self) -> Plan {
        decide(&self.record, &self.observed, &self.policy, &mut self.memory)
    }
    /// Decides, and applies the plan's change to the record. Returns the change, or the record's refusal.
    pub fn decide_and_apply(&mut self) -> Result<Option<ClusterChange>, Refusal> {
        match self.decide().change {
            Some(change) => self.apply(change.clone()).map(|()| Some(change)),
            None => Ok(None),
        }
    }
    pub fn apply(&mut self, change: ClusterChange) -> Result<(), Refusal> {
        let (id, revision) = (self.record.id, self.record.revision);
        let mut record = Record { clusters: [(id, self.record.clone())].into(), ..Record::default() };
        record.apply(&Command::ChangeCluster { at: WallTime(0), cluster: id, revision, change })?;
        self.record = record.clusters.remove(&id).expect("a change leaves it");
        Ok(())
    }
    /// Decides, and returns the codes of the plan's findings.
    pub fn findings(&mut self) -> Vec<String> {
        self.decide().findings.into_iter().map(|finding| finding.code.to_string()).collect()
    }
}
