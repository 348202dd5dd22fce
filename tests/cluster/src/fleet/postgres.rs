//! The Postgres of all simulated members. Each of the agent's actions takes no time, and WAL reaches the standbys at once.

use pgstead_agent::Action;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::{
    ClientAccess, DataIdentity, DataSeen, MemberReport, PostgresSeen, PrimarySeen, PromiseAnswer, ReceiverSeen,
    SenderSeen, StandbySeen, Upstream,
};
use pgstead_types::{ClusterId, Epoch, Incarnation, Lsn, MemberId, Position, Timeline};
use std::collections::{BTreeMap, BTreeSet};

const FIRST_POSITION: Position = Position { timeline: Timeline(1), lsn: Lsn(0x0150_0000) };
const END_OF_RECOVERY_BYTES: u64 = 48;
/// A new leader needs eight actions in a row. More mean that an action has no effect here.
const ACTIONS_MAX: usize = 32;

struct Instance {
    /// The index of the member's simulated node.
    node: usize,
    seen: MemberReport,
    end_of_wal: Position,
}

/// The steps that do not end for now.
#[derive(Clone, Copy, Default)]
pub(super) struct Holds {
    pub copies: bool,
    pub initdb: bool,
    pub reports: bool,
}

impl Holds {
    fn delays(self, action: &Action) -> bool {
        (self.copies && matches!(action, Action::Clone { .. }))
            || (self.initdb && matches!(action, Action::InitDatabase { .. }))
    }
}

/// The members of one cluster.
#[derive(Default)]
pub(super) struct Members {
    instances: BTreeMap<MemberId, Instance>,
    /// Counts the changes other than of WAL positions.
    changes: u64,
    serving_node: Option<usize>,
}

impl Members {
    pub fn report(&self, member: MemberId) -> Option<&MemberReport> {
        self.instances.get(&member).map(|instance| &instance.seen)
    }

    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The node whose primary admits clients, and has enough standbys to acknowledge their commits.
    pub fn serving_node(&self) -> Option<usize> {
        self.serving_node
    }

    fn calc_serving_node(&self) -> Option<usize> {
        let serves = |primary: &PrimarySeen| {
            let needed = primary.sync_set.as_ref().map(|set| usize::from(set.needed));
            primary.access == ClientAccess::Open && needed.is_some_and(|needed| primary.senders.len() >= needed)
        };
        self.instances
            .values()
            .find(|instance| instance.seen.as_primary().is_some_and(serves))
            .map(|instance| instance.node)
    }

    /// The source and the target node of each copy that has not ended.
    pub fn copies(&self) -> impl Iterator<Item = (usize, usize)> {
        let empty = self
            .instances
            .values()
            .filter(|instance| instance.seen.volume_present && instance.seen.identity().is_none());
        empty.filter_map(move |instance| Some((self.serving_node()?, instance.node)))
    }

    /// Runs the agent for a member until it has no action. Returns the nodes whose reports may have changed.
    pub fn run_agent(
        &mut self,
        node: usize,
        cluster: &ClusterRecord,
        member: MemberId,
        holds: Holds,
    ) -> anyhow::Result<Vec<usize>> {
        let new = || Instance { node, seen: without_volume(cluster.id, member), end_of_wal: FIRST_POSITION };
        self.instances.entry(member).or_insert_with(new).seen.revision = cluster.revision;
        for done in 0..ACTIONS_MAX {
            let action = pgstead_agent::decide(cluster, member, &self.instances[&member].seen).action;
            let Some(action) = action.filter(|action| !holds.delays(action)) else {
                return Ok(if done == 0 { Vec::new() } else { self.nodes() });
            };
            self.execute(cluster, member, action)?;
            self.stream();
        }
        anyhow::bail!("the agent of a member of {} never comes to rest", cluster.spec.name)
    }

    /// Ends the members on these nodes, as the death of their hosts does. Returns the nodes that notice it.
    pub fn kill(&mut self, nodes: &BTreeSet<usize>) -> Vec<usize> {
        let lost = self.instances.values_mut().filter(|instance| nodes.contains(&instance.node));
        if lost.map(|instance| instance.seen.postgres = PostgresSeen::Down { clean: None }).count() == 0 {
            return Vec::new();
        }
        self.stream();
        self.nodes()
    }

    /// Commits this much WAL, if `member` is the primary.
    pub fn write(&mut self, member: MemberId, bytes: u64) {
        let Some(instance) = self.instances.get_mut(&member) else { return };
        let PostgresSeen::Primary(primary) = &mut instance.seen.postgres else { return };
        instance.end_of_wal.lsn.0 += bytes;
        let end = instance.end_of_wal;
        primary.flushed = end.lsn;
        for sender in &mut primary.senders {
            (sender.flushed, sender.replayed) = (Some(end.lsn), Some(end.lsn));
        }
        for instance in self.instances.values_mut() {
            if let PostgresSeen::Standby(standby) = &mut instance.seen.postgres
                && standby.receiver.is_some()
                && standby.upstream.is_some_and(|of| of.leader == member)
            {
                (instance.end_of_wal, standby.position, standby.replayed) = (end, Some(end), end.lsn);
            }
        }
    }

    fn nodes(&self) -> Vec<usize> {
        self.instances.values().map(|instance| instance.node).collect()
    }

    /// Connects each standby whose upstream admits it, and gives it all WAL. Every change but a write ends with this.
    fn stream(&mut self) {
        let primaries: Vec<_> = (self.instances.iter())
            .filter_map(|(id, instance)| {
                let primary = instance.seen.as_primary()?;
                Some((Upstream::of(*id, primary.epoch?), primary.admitted.clone(), instance.end_of_wal))
            })
            .collect();
        let mut senders: BTreeMap<MemberId, Vec<SenderSeen>> = BTreeMap::new();
        for instance in self.instances.values_mut() {
            let incarnation = instance.seen.incarnation();
            let (PostgresSeen::Standby(standby), Some(own)) = (&mut instance.seen.postgres, incarnation) else {
                continue;
            };
            let source =
                primaries.iter().find(|(of, admitted, _)| standby.upstream == Some(*of) && admitted.contains(&own));
            standby.receiver = source.map(|_| ReceiverSeen { streaming: true, silent_ms: 0 });
            if let Some(&(of, _, end)) = source {
                (instance.end_of_wal, standby.position, standby.replayed) = (end, Some(end), end.lsn);
                let (name, flushed) = (own.to_string(), Some(end.lsn));
                let sender = SenderSeen { name, incarnation, streaming: true, flushed, replayed: flushed };
                senders.entry(of.leader).or_default().push(sender);
            }
        }
        for (id, instance) in &mut self.instances {
            if let PostgresSeen::Primary(primary) = &mut instance.seen.postgres {
                primary.senders = senders.remove(id).unwrap_or_default();
            }
        }
        self.changes += 1;
        self.serving_node = self.calc_serving_node();
    }

    fn execute(&mut self, cluster: &ClusterRecord, member: MemberId, action: Action) -> anyhow::Result<()> {
        let source_end =
            cluster.leadership.leader().and_then(|id| self.instances.get(&id)).map(|leader| leader.end_of_wal);
        let Instance { seen, end_of_wal, .. } =
            self.instances.get_mut(&member).expect("the caller has added the member");
        match (action, &mut seen.postgres) {
            (Action::CreateVolume, _) => seen.volume_present = true,
            (Action::InitDatabase { incarnation }, _) => seen.data = data_of(cluster, incarnation),
            (Action::Clone { incarnation, .. } | Action::Rewind { incarnation, .. }, _) => {
                (seen.data, *end_of_wal) = (data_of(cluster, incarnation), source_end.unwrap_or(*end_of_wal));
            }
            (Action::RemoveVolume, _) => *seen = without_volume(cluster.id, member),
            (Action::StartStandby { access, restarts, .. }, postgres) => {
                (*postgres, seen.restarts) = (started(*end_of_wal, access), restarts);
            }
            (Action::Fence | Action::StopCleanly { .. }, postgres) => *postgres = PostgresSeen::Down { clean: None },
            (Action::SavePromise { epoch }, _) => (seen.promised, seen.answer) = (epoch, None),
            (Action::AnswerPromise { epoch }, _) => {
                let position = *end_of_wal;
                seen.answer = seen.incarnation().map(|incarnation| PromiseAnswer { epoch, incarnation, position });
            }
            (Action::CutUpstream, PostgresSeen::Standby(standby)) => standby.upstream = None,
            (Action::Follow { of }, PostgresSeen::Standby(standby)) => standby.upstream = Some(of),
            (Action::OpenClients, PostgresSeen::Standby(standby)) => standby.access = ClientAccess::Open,
            (Action::OpenClients, PostgresSeen::Primary(primary)) => primary.access = ClientAccess::Open,
            (Action::UpdateSyncSet { by, sync_set, admitted, .. }, PostgresSeen::Primary(primary)) => {
                (primary.sync_set, primary.slots, primary.admitted) = (Some(sync_set), admitted.clone(), admitted);
                seen.set_by = Some(by);
            }
            (Action::Promote { epoch, timeline, sync_set, admitted }, postgres) => {
                let (fork, flushed) = (*end_of_wal, Lsn(end_of_wal.lsn.0 + END_OF_RECOVERY_BYTES));
                *end_of_wal = Position { timeline, lsn: flushed };
                *postgres = PostgresSeen::Primary(PrimarySeen {
                    epoch: Some(epoch),
                    timeline,
                    flushed,
                    fork_lsn: fork.lsn,
                    parent: Some(fork.timeline),
                    end_of_recovery: flushed,
                    access: ClientAccess::Holding,
                    read_only: false,
                    sync_set: Some(sync_set),
                    slots: admitted.clone(),
                    admitted,
                    senders: Vec::new(),
                });
            }
            (action, _) => anyhow::bail!("a simulated member of {} cannot do {action:?}", cluster.spec.name),
        }
        Ok(())
    }
}

fn data_of(cluster: &ClusterRecord, incarnation: Incarnation) -> DataSeen {
    let system_identifier = cluster.id.as_uuid().as_u64_pair().1.to_string();
    DataSeen::Present(DataIdentity { incarnation, system_identifier, postgres_major: cluster.postgres_major })
}

fn started(end_of_wal: Position, access: ClientAccess) -> PostgresSeen {
    PostgresSeen::Standby(StandbySeen {
        upstream: None,
        unfinished: None,
        receiver: None,
        replayed: end_of_wal.lsn,
        position: Some(end_of_wal),
        expects: None,
        replay: None,
        may_have_had_more: false,
        relays_to: BTreeSet::new(),
        slots: BTreeSet::new(),
        access,
    })
}

fn without_volume(cluster: ClusterId, member: MemberId) -> MemberReport {
    MemberReport {
        cluster,
        member,
        revision: 0,
        volume_present: false,
        volume_size: None,
        wal_volume_size: None,
        data: DataSeen::Absent,
        promised: Epoch(0),
        answer: None,
        fetched: None,
        postgres: PostgresSeen::Down { clean: None },
        restarts: 0,
        checkpointed: None,
        rest: None,
        set_by: None,
        lease: None,
        stopped: None,
        refusing: None,
        working: None,
        oldest_log: Some(FIRST_POSITION.lsn),
        settings: None,
        overrides: None,
        slots: None,
        objects: None,
        limits: None,
        conversion: None,
        session: 0,
        kept: BTreeSet::new(),
        trust_serial: 0,
        lacks_checksums: false,
        service: Default::default(),
        marks: None,
        lost: None,
        following: None,
        troubles: Vec::new(),
        findings: Vec::new(),
    }
}
