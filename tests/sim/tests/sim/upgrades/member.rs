//! A model of one member: its data, its Postgres, and its node's notes. A position is the number of WAL records before it.

use crate::link_jobs::Catalog;
use pgstead_agent::Action;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::following::{FollowingSeen, WalHistory};
use pgstead_types::report::*;
use pgstead_types::upgrades::{Converted, ConvertedData, Survey};
use pgstead_types::{Bytes, ClusterId, Incarnation, Lsn, MemberId, NodeId, Position, Timeline};
use std::collections::BTreeSet;

#[derive(Clone, Copy, PartialEq)]
pub enum Entry {
    Checkpoint,
    Row(u32),
    /// A link's commit, with its result.
    Catalog(Catalog),
}

impl Entry {
    pub fn row(self) -> Option<u32> {
        if let Self::Row(row) = self { Some(row) } else { None }
    }
}

#[derive(Clone)]
pub struct Data {
    pub identity: DataIdentity,
    /// The rows that were in the table files when this WAL began.
    pub base: Vec<u32>,
    pub wal: Vec<(Timeline, Entry)>,
}

impl Data {
    fn new(incarnation: Incarnation, postgres_major: u16, base: Vec<u32>) -> Self {
        let identity = DataIdentity { incarnation, system_identifier: postgres_major.to_string(), postgres_major };
        Self { identity, base, wal: vec![(Timeline(1), Entry::Checkpoint)] }
    }
    pub fn rows(&self) -> Vec<u32> {
        self.base.iter().copied().chain(self.wal.iter().filter_map(|(_, entry)| entry.row())).collect()
    }
    pub fn catalog(&self) -> Catalog {
        let newest =
            self.wal.iter().rev().find_map(|it| if let Entry::Catalog(catalog) = it.1 { Some(catalog) } else { None });
        newest.unwrap_or_default()
    }
    pub fn append(&mut self, entry: Entry) {
        self.wal.push((self.end().timeline, entry));
    }
    pub fn end(&self) -> Position {
        Position { timeline: self.wal[self.wal.len() - 1].0, lsn: Lsn(self.wal.len() as u64) }
    }
    pub fn history(&self) -> WalHistory {
        let forks = self.wal.windows(2).zip(1..).filter(|(pair, _)| pair[0].0 != pair[1].0);
        let forks = forks.map(|(pair, lsn)| Position { timeline: pair[0].0, lsn: Lsn(lsn) }).collect();
        WalHistory { end: self.end(), forks }
    }
}

#[derive(Clone)]
pub struct Member {
    pub node: NodeId,
    pub data: Option<Data>,
    pub seen: MemberReport,
}

impl Member {
    pub fn new(cluster: ClusterId, member: MemberId, node: NodeId) -> Self {
        let seen = serde_json::json!({ "cluster": cluster, "member": member, "volume_present": false, "data": "absent",
            "promised": 0, "postgres": { "down": { "clean": null } } });
        Self { node, data: None, seen: serde_json::from_value(seen).expect("the other fields have defaults") }
    }

    pub fn copy_from(&mut self, source: &Data, incarnation: Incarnation) {
        self.data = Some(Data { identity: DataIdentity { incarnation, ..source.identity.clone() }, ..source.clone() });
    }

    /// The end of the commits that this primary can acknowledge. No sync set here needs more than one standby.
    pub fn acknowledged(&self) -> Option<Lsn> {
        let primary = self.seen.as_primary()?;
        let set = primary.sync_set.as_ref()?;
        if set.needed == 0 {
            return Some(self.data.as_ref()?.end().lsn);
        }
        let counted = primary.senders.iter().filter(|it| it.incarnation.is_some_and(|of| set.members.contains(&of)));
        counted.filter_map(|sender| sender.flushed).max()
    }

    pub fn crash(&mut self) {
        if !matches!(self.seen.postgres, PostgresSeen::Down { .. }) {
            self.seen.postgres = PostgresSeen::Down { clean: None };
        }
    }

    /// Brings the report up to date with the data.
    pub fn observe(&mut self, cluster: &ClusterRecord) {
        self.seen.revision = cluster.revision;
        // Only the copy of an online upgrade needs a lease, until it has standbys. It has no clients yet, so no lease expires here.
        self.seen.lease = cluster.awaits_cutover().then_some(LeaseSeen { remaining_ms: 1000 });
        let Some(data) = &self.data else { return };
        self.seen.data = DataSeen::Present(data.identity.clone());
        match &mut self.seen.postgres {
            PostgresSeen::Primary(primary) => primary.flushed = data.end().lsn,
            PostgresSeen::Standby(standby) => (standby.replayed, standby.position) = (data.end().lsn, Some(data.end())),
            _ => {}
        }
        let last = self.seen.following.take().unwrap_or_default();
        self.seen.following = cluster.head().map(|_| FollowingSeen { wal: data.history(), ..last });
    }

    /// Executes an action that needs no other member.
    pub fn execute(&mut self, cluster: &ClusterRecord, action: Action) {
        let seen = &mut self.seen;
        if let Action::HoldClients { by } = action {
            seen.set_by = seen.set_by.max(by);
        }
        match (action, &mut seen.postgres, &mut self.data) {
            (Action::CreateVolume, ..) => seen.volume_present = true,
            (Action::RemoveVolume, _, data) => {
                (seen.volume_present, seen.data, *data) = (false, DataSeen::Absent, None)
            }
            (Action::InitDatabase { incarnation }, _, data) => *data = Some(Data::new(incarnation, 15, Vec::new())),
            (Action::StartStandby { access, .. }, postgres, _) => {
                let standby = serde_json::json!({ "replayed": Lsn(0), "access": access });
                *postgres =
                    PostgresSeen::Standby(serde_json::from_value(standby).expect("the other fields have defaults"));
            }
            (Action::SavePromise { epoch }, ..) => (seen.promised, seen.answer) = (epoch, None),
            (Action::AnswerPromise { epoch }, _, Some(data)) => {
                seen.answer =
                    Some(PromiseAnswer { epoch, incarnation: data.identity.incarnation, position: data.end() })
            }
            (Action::FetchLog { epoch, .. }, ..) => seen.fetched = Some(epoch),
            (Action::Checkpoint { operation }, ..) => seen.checkpointed = Some(operation),
            (Action::Promote { epoch, timeline, sync_set, admitted }, postgres, Some(data)) => {
                let fork = data.end();
                data.wal.push((timeline, Entry::Checkpoint));
                *postgres = PostgresSeen::Primary(PrimarySeen {
                    epoch: Some(epoch),
                    timeline,
                    flushed: data.end().lsn,
                    fork_lsn: fork.lsn,
                    parent: Some(fork.timeline),
                    end_of_recovery: data.end().lsn,
                    access: ClientAccess::Holding,
                    read_only: false,
                    sync_set: Some(sync_set),
                    slots: admitted.clone(),
                    admitted,
                    senders: Vec::new(),
                });
            }
            (Action::UpdateSyncSet { by, sync_set, admitted, .. }, PostgresSeen::Primary(primary), _) => {
                (primary.sync_set, primary.slots, primary.admitted) = (Some(sync_set), admitted.clone(), admitted);
                seen.set_by = Some(by);
            }
            (
                action @ (Action::OpenClients | Action::HoldClients { .. }),
                PostgresSeen::Primary(PrimarySeen { access, .. }) | PostgresSeen::Standby(StandbySeen { access, .. }),
                _,
            ) => *access = if action == Action::OpenClients { ClientAccess::Open } else { ClientAccess::Holding },
            (Action::CutUpstream, PostgresSeen::Standby(standby), _) => {
                (standby.upstream, standby.receiver, standby.relays_to) = (None, None, BTreeSet::new())
            }
            (Action::Follow { of }, PostgresSeen::Standby(standby), _) => standby.upstream = Some(of),
            (Action::Relay { admitted, .. }, PostgresSeen::Standby(standby), _) => {
                (standby.slots, standby.relays_to) = (admitted.clone(), admitted)
            }
            (Action::StopCleanly { .. } | Action::Fence, ..) => self.crash(),
            (Action::PrepareUpgrade, ..) => seen.conversion.get_or_insert_default().survey = Some(Survey::default()),
            (Action::Convert | Action::TakeDelta, ..) => self.convert(cluster),
            (action, ..) => panic!("{action:?} is not modelled for this state"),
        }
    }

    /// Keeps this member's own rows, as linking its own table files does.
    fn convert(&mut self, cluster: &ClusterRecord) {
        self.crash();
        let conversion = cluster.conversion.as_ref().expect("only a copy is converted");
        let old_wal_end = self.data.as_ref().filter(|_| conversion.is_online).map(|data| data.end().lsn);
        // The standbys of an online upgrade have not stopped with the head.
        self.data.take_if(|_| conversion.is_online && conversion.head != self.seen.member);
        let is_at_seal = |data: &Data| {
            conversion.seal.is_none_or(|seal| data.end() == Position { lsn: Lsn(seal.lsn.0 + 1), ..seal })
        };
        let incarnation = self.seen.incarnation().unwrap_or(cluster.members[&self.seen.member].current());
        self.data =
            self.data.take().filter(is_at_seal).map(|old| Data::new(incarnation, conversion.to_major, old.rows()));
        self.seen.data = DataSeen::Lost { incarnation };
        self.seen.conversion.get_or_insert_default().data = match &self.data {
            None => ConvertedData::Unusable { why: "it is not at the seal".to_string() },
            Some(data) => ConvertedData::Done(Converted {
                old_wal_end,
                system_identifier: data.identity.system_identifier.clone(),
                delta_sha256: String::new(),
                delta_bytes: Bytes(1),
                start: Position { timeline: Timeline(1), lsn: Lsn(0) },
            }),
        };
    }
}
