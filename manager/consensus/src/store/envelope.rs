//! The forms in which Raft's things are stored and sent: `{version, kind, body}` as JSON with named fields.
//!
//! They are our own, so that neither the files nor the wire change with a release of openraft. A kind that this build
//! does not know, or a newer version of one, is carried as it came; the store refuses it and the voter stops.

use crate::type_config::{
    Change, CommittedLeaderId, EffectiveMembership, Entry, LeaderId, LogId, Payload, RaftAddress, RaftMembership,
    Snapshot, SnapshotMeta, UnknownChange, Vote,
};
use openraft::vote::RaftLeaderId;
use pgstead_types::record::{ACCESS, Command, FORM, REGIONS, Record};
use pgstead_types::{NodeId, json};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Version of nearly every entry, and of most snapshots. It rises with a form that an older voter would misread, and such
/// an entry is only proposed once every voter reports that it knows it.
pub const VERSION: u32 = 1;

/// The version of an entry that creates a fork with seeds. An older voter would ignore the seeds.
const WITH_SEEDS: u32 = 2;

/// The version of a snapshot with joining or departed members. An older voter would drop that state, and diverge from the others.
const WITH_MEMBERS_MOVING: u32 = 2;

/// And of one with forks, with a member that is being replaced elsewhere, or with a node that takes no members.
const WITH_MOVES: u32 = 3;

/// The version of a snapshot with a pending rollback, or with a cluster that is kept aside.
const WITH_PLACES: u32 = 4;

/// And of one with a cluster that is deleted and kept, or with seeds.
const WITH_DELETED_OR_SEEDS: u32 = 5;

/// And of one with Postgres settings that not every member was started with, with a restart that is planned, with passwords of roles, or
/// with several members of a cluster that are being replaced at once.
const WITH_SETTINGS_OR_SEVERAL_MOVES: u32 = 6;

/// And of one with repositories or restored clusters.
const WITH_BACKUPS: u32 = 7;

/// And of one with a cluster that survives the loss of a zone or a region.
const WITH_SURVIVAL: u32 = 8;

/// And of one with state that [`Record::has_safeguards`] finds.
const WITH_SAFEGUARDS: u32 = 9;

/// The version of a snapshot with access tokens, the audit or node keys.
const WITH_ACCESS: u32 = 10;

/// The version of a snapshot with the state that gateways need to keep sessions, or with a spec that sets their options.
const WITH_SESSIONS: u32 = 11;

/// From the record's format version [`REGIONS`] on, a snapshot's version is this much higher than the record's.
const ABOVE_FORMAT: u32 = 5;
/// The newest that this build reads.
pub(super) const SNAPSHOT_NEWEST: u32 = FORM + ABOVE_FORMAT;

const BLANK: &str = "blank";
const MEMBERSHIP: &str = "membership";
pub(super) const RECORD: &str = "record";

/// A position in the Raft log. The term identifies the leader that wrote the entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct LogPosition {
    pub term: u64,
    pub index: u64,
}

impl From<LogId> for LogPosition {
    fn from(id: LogId) -> Self {
        Self { term: id.leader_id.term, index: id.index }
    }
}
impl From<LogPosition> for LogId {
    fn from(at: LogPosition) -> Self {
        LogId { leader_id: CommittedLeaderId::from(at.term), index: at.index }
    }
}

/// A node's vote in a Raft term, and whether a quorum voted for the same candidate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ballot {
    pub term: u64,
    pub node: NodeId,
    pub granted_by_quorum: bool,
}

impl From<Vote> for Ballot {
    fn from(vote: Vote) -> Self {
        Self { term: vote.leader_id.term, node: vote.leader_id.voted_for, granted_by_quorum: vote.committed }
    }
}
impl From<Ballot> for Vote {
    fn from(ballot: Ballot) -> Self {
        Vote { leader_id: LeaderId::new(ballot.term, ballot.node), committed: ballot.granted_by_quorum }
    }
}

/// The voters and learners of the Raft group. There are several sets of voters during a joint change of membership.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredMembership {
    pub voter_sets: Vec<BTreeSet<NodeId>>,
    /// Voters and learners.
    pub nodes: BTreeMap<NodeId, RaftAddress>,
}

impl From<&RaftMembership> for StoredMembership {
    fn from(from: &RaftMembership) -> Self {
        Self {
            voter_sets: from.get_joint_config().clone(),
            nodes: from.nodes().map(|(id, address)| (*id, address.clone())).collect(),
        }
    }
}
impl StoredMembership {
    fn into_raft(self) -> Result<RaftMembership, String> {
        if self.voter_sets.is_empty() && self.nodes.is_empty() {
            return Ok(RaftMembership::default()); // Nothing is known yet; only a snapshot of nothing has it.
        }
        if self.voter_sets.iter().any(BTreeSet::is_empty) {
            return Err("a set of voters is empty".into());
        }
        RaftMembership::new(self.voter_sets, self.nodes).map_err(|error| error.to_string())
    }
}

/// One entry of the log, as it stands in the file and in an append message.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct StoredEntry {
    #[serde(flatten)]
    pub at: LogPosition,
    #[serde(flatten)]
    pub envelope: Envelope,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Envelope {
    pub version: u32,
    pub kind: String,
    pub body: Value,
}

impl Envelope {
    fn of(kind: &str, body: Value) -> Self {
        Self { version: VERSION, kind: kind.to_string(), body }
    }
    /// The contents must have string keys and no failing serializers, which holds for all of ours.
    fn of_change(change: &Change) -> Self {
        match change {
            Change::Known(command) => {
                let mut tagged = to_value(&**command);
                let kind = tagged["kind"].as_str().expect("a command is tagged with its kind").to_string();
                let version = if command.has_seeds() { WITH_SEEDS } else { VERSION };
                Self { version, kind, body: tagged["body"].take() }
            }
            Change::Unknown(unknown) => {
                Self { version: unknown.version, kind: unknown.kind.clone(), body: unknown.body.clone() }
            }
        }
    }
    fn into_change(self) -> Change {
        let unknown = |why: String, envelope: Envelope| {
            Change::Unknown(Arc::new(UnknownChange {
                version: envelope.version,
                kind: envelope.kind,
                body: envelope.body,
                why,
            }))
        };
        if self.version > WITH_SEEDS {
            return unknown(
                format!("it has version {} and this build supports up to {WITH_SEEDS}", self.version),
                self,
            );
        }
        // The text has the kind before the body, so serde need not buffer the body. `Command` ignores the version.
        match serde_json::from_slice::<Command>(&serde_json::to_vec(&self).expect("an envelope is plain JSON")) {
            Ok(command) => Change::Known(Arc::new(command)),
            Err(error) => unknown(json::without_position(&error.to_string()).to_string(), self),
        }
    }
}

impl Change {
    /// The command as the other nodes read it. The leader must apply this too: a value that loses a detail in its stored form would
    /// otherwise give it another record than theirs.
    pub(crate) fn stored_form_of(command: Command) -> Self {
        Envelope::of_change(&Self::Known(Arc::new(command))).into_change()
    }
}

fn to_value(of: &impl Serialize) -> Value {
    json::to_value(of).expect("our types have string keys and serializers that cannot fail")
}

impl From<&Entry> for StoredEntry {
    fn from(entry: &Entry) -> Self {
        let envelope = match &entry.payload {
            Payload::Blank => Envelope::of(BLANK, json!({})),
            Payload::Membership(membership) => Envelope::of(MEMBERSHIP, to_value(&StoredMembership::from(membership))),
            Payload::Normal(change) => Envelope::of_change(change),
        };
        Self { at: entry.log_id.into(), envelope }
    }
}

impl StoredEntry {
    /// Builds a log entry that changes the Raft membership.
    pub(crate) fn membership(at: LogPosition, of: &StoredMembership) -> Self {
        Self { at, envelope: Envelope::of(MEMBERSHIP, to_value(of)) }
    }
}

impl From<StoredEntry> for Entry {
    /// Never fails. An unreadable entry becomes a `Change::Unknown`, which the store refuses with its kind.
    fn from(stored: StoredEntry) -> Self {
        let StoredEntry { at, envelope } = stored;
        let known = envelope.version <= VERSION;
        let payload = match envelope.kind.as_str() {
            BLANK if known => Payload::Blank,
            MEMBERSHIP if known => {
                let read = json::from_value::<StoredMembership>(&envelope.body)
                    .map_err(|error| error.to_string())
                    .and_then(StoredMembership::into_raft);
                match read {
                    Ok(membership) => Payload::Membership(membership),
                    Err(why) => Payload::Normal(Change::Unknown(Arc::new(UnknownChange {
                        version: envelope.version,
                        kind: envelope.kind,
                        body: envelope.body,
                        why,
                    }))),
                }
            }
            _ => Payload::Normal(envelope.into_change()),
        };
        Entry { log_id: at.into(), payload }
    }
}

// openraft asks its entries for these; we store and send `StoredEntry`, which has the same form.
impl Serialize for Change {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Envelope::of_change(self).serialize(to)
    }
}
impl<'de> Deserialize<'de> for Change {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Envelope::deserialize(from).map(Envelope::into_change)
    }
}

/// The whole record up to a position in the Raft log, as stored in the file and sent in a snapshot message.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct StoredSnapshot {
    /// The last entry in it.
    pub last: Option<LogPosition>,
    /// The last membership in it, and where that was written.
    pub membership: StoredMembership,
    pub membership_at: Option<LogPosition>,
    #[serde(flatten)]
    pub envelope: SnapshotEnvelope,
}

/// The record is kept as itself while it is in memory: at a few megabytes, a detour over `Value` would be felt.
#[derive(Clone, PartialEq, Debug)]
pub enum SnapshotEnvelope {
    Known(Arc<Record>),
    Unknown { version: u32, kind: String, body: Value },
}

impl Serialize for SnapshotEnvelope {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Form<'a, B> {
            version: u32,
            kind: &'a str,
            body: &'a B,
        }
        match self {
            Self::Known(record) => {
                let version = match () {
                    () if record.has_format(REGIONS) => record.form + ABOVE_FORMAT,
                    () if record.has_sessions_state() => WITH_SESSIONS,
                    () if record.has_format(ACCESS) => WITH_ACCESS,
                    () if record.has_safeguards() => WITH_SAFEGUARDS,
                    () if !record.survives().is_host() => WITH_SURVIVAL,
                    () if record.has_backups() => WITH_BACKUPS,
                    () if record.has_settings_changing() || record.has_several_moves() => {
                        WITH_SETTINGS_OR_SEVERAL_MOVES
                    }
                    () if record.has_deleted_kept() || record.has_seeds() => WITH_DELETED_OR_SEEDS,
                    () if record.has_rollback_state() => WITH_PLACES,
                    () if record.has_moves_or_forks() => WITH_MOVES,
                    () if record.has_members_moving() => WITH_MEMBERS_MOVING,
                    () => VERSION,
                };
                Form { version, kind: RECORD, body: &**record }.serialize(to)
            }
            Self::Unknown { version, kind, body } => Form { version: *version, kind, body }.serialize(to),
        }
    }
}
impl<'de> Deserialize<'de> for SnapshotEnvelope {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let Envelope { version, kind, body } = Envelope::deserialize(from)?;
        if version > SNAPSHOT_NEWEST || kind != RECORD {
            return Ok(Self::Unknown { version, kind, body });
        }
        decode_record(&body).map(Self::Known).map_err(D::Error::custom)
    }
}

/// It is not generic, so this crate compiles the record's decoder, and every other crate reuses it.
fn decode_record(body: &Value) -> serde_json::Result<Arc<Record>> {
    json::from_value(body).map(Arc::new)
}

impl From<&Snapshot> for StoredSnapshot {
    fn from(from: &Snapshot) -> Self {
        Self {
            last: from.meta.last_log_id.map(Into::into),
            membership: from.meta.last_membership.membership().into(),
            membership_at: from.meta.last_membership.log_id().map(Into::into),
            envelope: SnapshotEnvelope::Known(from.snapshot.clone()),
        }
    }
}
impl StoredSnapshot {
    /// Why it cannot be used, if it cannot.
    pub(crate) fn into_raft(self) -> Result<Snapshot, String> {
        let record = match self.envelope {
            SnapshotEnvelope::Known(record) => record,
            SnapshotEnvelope::Unknown { version, kind, .. } => {
                return Err(format!(
                    "it is a {kind:?} of version {version}, and this build supports {RECORD:?} up to \
                     {SNAPSHOT_NEWEST}"
                ));
            }
        };
        let membership = EffectiveMembership::new(self.membership_at.map(Into::into), self.membership.into_raft()?);
        let meta = SnapshotMeta { last_log_id: self.last.map(Into::into), last_membership: membership };
        Ok(Snapshot { meta, snapshot: record })
    }
}

#[cfg(test)]
#[path = "envelope_tests.rs"]
mod tests;
