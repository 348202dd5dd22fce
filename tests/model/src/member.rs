//! A member in the exhaustive check: its WAL, its node's durable state, its Postgres, and the report that its node sends.

use pgstead_types::record::{HistoryEntry, SyncSet};
use pgstead_types::report::{
    ClientAccess, DataIdentity, DataSeen, MemberReport, PostgresSeen, PrimarySeen, PromiseAnswer, ReceiverSeen,
    SenderSeen, SetBy, StandbySeen, Upstream,
};
use pgstead_types::{ClusterId, Epoch, Incarnation, Lsn, MemberId, Position, Timeline};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

/// One WAL record. Two members' WAL is the same as far as their records are equal.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Entry {
    pub timeline: u32,
    pub what: WalContent,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum WalContent {
    Made,
    Row(u8),
    EndOfRecovery,
}

/// The revision of every record and report. In this model all nodes see the newest record, and no report is stale.
pub const REVISION: u64 = 1;

/// The length of every WAL record.
const BYTES: u64 = 0x80;

pub fn lsn(count: usize) -> Lsn {
    Lsn(count as u64 * BYTES)
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Data {
    pub number: u32,
    pub wal: Vec<Entry>,
}

impl Data {
    pub fn position(&self) -> Position {
        let timeline = self.wal.last().map_or(1, |entry| entry.timeline);
        Position { timeline: Timeline(timeline), lsn: lsn(self.wal.len()) }
    }
    pub fn rows(&self) -> impl Iterator<Item = u8> + '_ {
        self.wal.iter().filter_map(|entry| match entry.what {
            WalContent::Row(row) => Some(row),
            WalContent::Made | WalContent::EndOfRecovery => None,
        })
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Postgres {
    Down,
    Standby { upstream: Option<Upstream> },
    Primary(Primary),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Primary {
    pub epoch: Epoch,
    pub timeline: u32,
    /// The number of WAL records before the primary's own timeline.
    pub fork: usize,
    pub sync: SyncSetHeld,
    /// The older sync sets that some WAL senders may still use while a change is being loaded. Changes may overlap, so there can be
    /// several.
    pub before: BTreeSet<SyncSetHeld>,
    pub admitted: BTreeSet<Incarnation>,
    pub open: bool,
    /// The connected standbys, each with the number of WAL records that it has reported as flushed.
    pub senders: BTreeMap<Incarnation, Option<usize>>,
}

/// A sync set in a form that can be hashed and ordered, as part of a search state.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SyncSetHeld {
    pub members: BTreeSet<Incarnation>,
    pub needed: u8,
}

impl Hash for Postgres {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        match self {
            Postgres::Down => 0u8.hash(hasher),
            Postgres::Standby { upstream } => {
                (1u8, upstream.map(|upstream| (upstream.leader, upstream.epoch))).hash(hasher);
            }
            Postgres::Primary(primary) => (2u8, primary).hash(hasher),
        }
    }
}

impl From<&SyncSet> for SyncSetHeld {
    fn from(set: &SyncSet) -> Self {
        Self { members: set.members.clone(), needed: set.needed }
    }
}
impl From<&SyncSetHeld> for SyncSet {
    fn from(set: &SyncSetHeld) -> Self {
        Self { members: set.members.clone(), needed: set.needed }
    }
}

impl Primary {
    /// Whether the first `count` WAL records are acknowledged, under the loaded sync set or an older one that is still in use.
    pub fn acknowledges(&self, count: usize) -> bool {
        let enough = |set: &SyncSetHeld| {
            let have = set
                .members
                .iter()
                .filter(|incarnation| self.senders.get(incarnation).is_some_and(|at| *at >= Some(count)));
            have.count() >= usize::from(set.needed)
        };
        enough(&self.sync) || self.before.iter().any(enough)
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Member {
    pub data: Option<Data>,
    /// The incarnation number of the last complete data on this node. The node remembers it after the data is lost.
    pub held: u32,
    pub promised: Epoch,
    pub answer: Option<PromiseHeld>,
    pub postgres: Postgres,
    /// A flush acknowledgement in transit to the primary of that epoch, with the number of flushed WAL records.
    pub ack_in_transit: Option<(Epoch, Incarnation, usize)>,
}

/// The answer to a promise in a form that can be hashed, as part of a search state.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct PromiseHeld {
    pub epoch: Epoch,
    pub incarnation: Incarnation,
    pub position: Position,
}

pub fn member_id(n: usize) -> MemberId {
    MemberId::from_u128(n as u128 + 1)
}

impl Member {
    pub fn incarnation(&self, n: usize) -> Option<Incarnation> {
        self.data.as_ref().map(|data| Incarnation { member: member_id(n), number: data.number })
    }
    pub fn wal(&self) -> &[Entry] {
        self.data.as_ref().map_or(&[], |data| data.wal.as_slice())
    }
    pub fn upstream(&self) -> Option<Upstream> {
        match &self.postgres {
            Postgres::Standby { upstream } => *upstream,
            Postgres::Down | Postgres::Primary(_) => None,
        }
    }

    /// The report of the member's node. It always shows the current state.
    pub fn report(&self, n: usize, cluster: ClusterId) -> MemberReport {
        let member = member_id(n);
        let data = match &self.data {
            Some(data) => DataSeen::Present(DataIdentity {
                incarnation: Incarnation { member, number: data.number },
                system_identifier: "7".into(),
                postgres_major: 15,
            }),
            None => DataSeen::Lost { incarnation: Incarnation { member, number: self.held } },
        };
        let answer = self.answer.map(|held| PromiseAnswer {
            epoch: held.epoch,
            incarnation: held.incarnation,
            position: held.position,
        });
        MemberReport {
            cluster,
            member,
            revision: REVISION,
            volume_present: true,
            volume_size: None,
            wal_volume_size: None,
            data,
            promised: self.promised,
            answer,
            postgres: self.postgres_seen(),
            restarts: 0,
            checkpointed: None,
            rest: None,
            // Only a leader's `set_by` is read, and a leader has promised its own epoch.
            set_by: Some(SetBy { epoch: self.promised, revision: REVISION }),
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
        }
    }

    fn postgres_seen(&self) -> PostgresSeen {
        let Some(data) = &self.data else { return PostgresSeen::Down { clean: None } };
        match &self.postgres {
            Postgres::Down => PostgresSeen::Down { clean: None },
            Postgres::Standby { upstream } => PostgresSeen::Standby(StandbySeen {
                upstream: *upstream,
                receiver: upstream.map(|_| ReceiverSeen { streaming: true, silent_ms: 0 }),
                replayed: data.position().lsn,
                position: Some(data.position()),
                expects: None,
                replay: None,
                may_have_had_more: false,
                relays_to: BTreeSet::new(),
                slots: BTreeSet::new(),
                unfinished: None,
                access: ClientAccess::Open,
            }),
            Postgres::Primary(primary) => PostgresSeen::Primary(PrimarySeen {
                epoch: Some(primary.epoch),
                timeline: Timeline(primary.timeline),
                flushed: data.position().lsn,
                fork_lsn: lsn(primary.fork),
                parent: None,
                end_of_recovery: lsn(primary.fork + 1),
                access: if primary.open { ClientAccess::Open } else { ClientAccess::Holding },
                read_only: false,
                sync_set: primary.before.is_empty().then(|| SyncSet::from(&primary.sync)),
                admitted: primary.admitted.clone(),
                slots: primary.admitted.clone(),
                senders: primary
                    .senders
                    .iter()
                    .map(|(incarnation, flushed)| SenderSeen {
                        name: incarnation.to_string(),
                        incarnation: Some(*incarnation),
                        streaming: flushed.is_some(),
                        flushed: flushed.map(lsn),
                        replayed: None,
                    })
                    .collect(),
            }),
        }
    }
}

/// The history entry of the first promotion, which every member's WAL contains at the start.
pub fn first_promotion(epoch: Epoch, leader: MemberId) -> HistoryEntry {
    HistoryEntry {
        epoch,
        timeline: Timeline(2),
        parent: Timeline(1),
        fork_lsn: lsn(1),
        end_of_recovery: lsn(2),
        leader,
        possible_loss: None,
    }
}
