//! One member of another cluster. Its report is its state, every write is on disk at once, and each step is atomic.

use crate::machine::SYSTEM;
use crate::wal::{Wal, WalContent};
use pgstead_agent::Action;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::following::{FollowingSeen, SourceProblem};
use pgstead_types::report::{
    ClientAccess, DataIdentity, DataSeen, LeaseSeen, MemberReport, PostgresSeen, PrimarySeen, PromiseAnswer,
    StandbySeen,
};
use pgstead_types::upgrades::{Converted, ConvertedData, Survey};
use pgstead_types::{Bytes, ClusterId, Incarnation, Lsn, MemberId, Position, Step, Tick, Timeline};
use std::collections::BTreeSet;

/// The system identifier that `pg_upgrade` gives.
const UPGRADED_SYSTEM: &str = "7000000000000000002";

/// The server from which a standby streams.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Feeder {
    /// The machine of the simulated cluster's leader.
    Leader(usize),
    Other(MemberId),
}

pub struct Member {
    pub machine: usize,
    pub seen: MemberReport,
    pub wal: Option<Wal>,
    pub feeder: Option<Feeder>,
    /// Why a head gets no WAL.
    pub problem: Option<SourceProblem>,
    /// The step that takes time, and its end.
    pub began: Option<(Step, Tick)>,
    pub minor: u16,
    /// The member belongs to a drill, which has restored and checked its data.
    pub is_drilled: bool,
}

impl Member {
    pub fn new(cluster: ClusterId, member: MemberId, machine: usize) -> Self {
        let seen = serde_json::json!({ "cluster": cluster, "member": member, "volume_present": false, "data": "absent",
            "promised": 0, "postgres": { "down": { "clean": null } } });
        let seen = serde_json::from_value(seen).expect("the other fields have defaults");
        Self { machine, seen, wal: None, feeder: None, problem: None, began: None, minor: 0, is_drilled: false }
    }

    pub fn crash(&mut self) {
        if !matches!(self.seen.postgres, PostgresSeen::Down { .. }) {
            self.seen.postgres = PostgresSeen::Down { clean: None };
        }
        self.feeder = None;
    }

    pub fn take_data(&mut self, incarnation: Incarnation, postgres_major: u16, wal: Option<Wal>) {
        let system_identifier = if postgres_major == 15 { SYSTEM } else { UPGRADED_SYSTEM }.to_string();
        self.seen.data = match wal {
            Some(_) => DataSeen::Present(DataIdentity { incarnation, system_identifier, postgres_major }),
            None => DataSeen::Lost { incarnation },
        };
        self.wal = wal;
    }

    /// Brings the report up to date with the data. No lease expires.
    pub fn observe(&mut self, cluster: &ClusterRecord) {
        let seen = &mut self.seen;
        (seen.revision, seen.following) = (cluster.revision, None);
        seen.lease = seen.as_primary().filter(|_| cluster.members.len() > 1).map(|_| LeaseSeen { remaining_ms: 1 });
        let Some(wal) = &self.wal else { return };
        let end = wal.position(wal.len());
        match &mut seen.postgres {
            PostgresSeen::Primary(primary) => primary.flushed = end.lsn,
            PostgresSeen::Standby(standby) => {
                (standby.replayed, standby.position) = (end.lsn, Some(end));
                let problem = self.problem.clone().filter(|_| standby.upstream.is_some());
                let following = |_| FollowingSeen { wal: wal.history(wal.len()), problem, ..FollowingSeen::default() };
                seen.following = cluster.head().map(following);
            }
            _ => {}
        }
    }

    /// Executes an action that needs no other member. `minor` is the version with which Postgres starts now.
    pub fn execute(&mut self, cluster: &ClusterRecord, action: Action, minor: u16) {
        let (incarnation, seen) = (self.seen.incarnation(), &mut self.seen);
        if let Action::HoldClients { by } = action {
            seen.set_by = seen.set_by.max(by);
        }
        match (action, &mut seen.postgres, &mut self.wal) {
            (Action::CreateVolume, ..) => {
                seen.volume_present = true;
                if cluster.begins() && cluster.forked.as_ref().is_some_and(|forked| forked.first == seen.member) {
                    seen.data = DataSeen::Foreign { why: "it is a snapshot of another cluster".into() };
                }
            }
            (Action::RemoveVolume, _, wal) => (seen.volume_present, seen.data, *wal) = (false, DataSeen::Absent, None),
            (Action::InitDatabase { .. }, ..) if cluster.is_drill() => self.is_drilled = true,
            (Action::StartStandby { access, restarts, .. }, postgres, _) => {
                (seen.restarts, self.minor) = (restarts, minor);
                *postgres = PostgresSeen::Standby(StandbySeen {
                    upstream: None,
                    unfinished: None,
                    receiver: None,
                    replayed: Lsn(0),
                    position: None,
                    expects: None,
                    replay: None,
                    may_have_had_more: false,
                    relays_to: BTreeSet::new(),
                    slots: BTreeSet::new(),
                    access,
                });
            }
            (Action::SavePromise { epoch }, ..) => (seen.promised, seen.answer) = (epoch, None),
            (Action::AnswerPromise { epoch }, _, Some(wal)) => {
                let position = wal.position(wal.len());
                seen.answer = incarnation.map(|incarnation| PromiseAnswer { epoch, incarnation, position });
            }
            (Action::FetchLog { epoch, .. }, ..) => seen.fetched = Some(epoch),
            (Action::Checkpoint { operation }, ..) => seen.checkpointed = Some(operation),
            (Action::Promote { epoch, timeline, sync_set, admitted }, postgres, Some(wal)) => {
                let fork = wal.position(wal.len());
                let end_of_recovery = wal.write(timeline.0, WalContent::EndOfRecovery);
                *postgres = PostgresSeen::Primary(PrimarySeen {
                    epoch: Some(epoch),
                    timeline,
                    flushed: end_of_recovery,
                    fork_lsn: fork.lsn,
                    parent: Some(fork.timeline),
                    end_of_recovery,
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
                (standby.upstream, standby.receiver, standby.relays_to) = (None, None, BTreeSet::new());
                self.feeder = None;
            }
            (Action::Follow { of }, PostgresSeen::Standby(standby), _) => standby.upstream = Some(of),
            (Action::Relay { admitted, .. }, PostgresSeen::Standby(standby), _) => {
                (standby.slots, standby.relays_to) = (admitted.clone(), admitted);
            }
            (Action::StopCleanly { .. } | Action::Fence, ..) => self.crash(),
            (Action::PrepareUpgrade, ..) => seen.conversion.get_or_insert_default().survey = Some(Survey::default()),
            (Action::Convert | Action::TakeDelta, ..) => self.convert(cluster),
            (action, ..) => panic!("{action:?} is not modelled for this state of a member of {}", cluster.spec.name),
        }
    }

    /// Keeps this member's own rows, as linking its own table files does. Data that did not stop at the seal is discarded.
    fn convert(&mut self, cluster: &ClusterRecord) {
        self.crash();
        let conversion = cluster.conversion.as_ref().expect("only a copy is converted");
        let is_at_seal = |wal: &Wal| {
            let last = Position { lsn: wal.lsn(wal.len() - 1), ..wal.position(wal.len()) };
            conversion.seal.is_none_or(|seal| seal == last)
        };
        let converted = self.wal.take().filter(is_at_seal).map(|old| {
            let mut wal = Wal::made();
            old.rows(old.len()).for_each(|row| _ = wal.write(1, WalContent::Row(row)));
            wal
        });
        self.seen.conversion.get_or_insert_default().data = match converted {
            None => ConvertedData::Unusable { why: "it is not at the seal".to_string() },
            Some(_) => ConvertedData::Done(Converted {
                old_wal_end: None,
                system_identifier: UPGRADED_SYSTEM.to_string(),
                delta_sha256: String::new(),
                delta_bytes: Bytes(1),
                start: Position { timeline: Timeline(1), lsn: Lsn(0) },
            }),
        };
        let incarnation = self.seen.incarnation().unwrap_or(cluster.members[&self.seen.member].current());
        self.take_data(incarnation, conversion.to_major, converted);
    }
}
