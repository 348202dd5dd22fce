//! The witness's side of Raft: it votes, and stores sealed entries and snapshots. It never calls another node, and has no record.
//!
//! These are the rules of a Raft follower, without openraft, which would need to read the entries. `hand_on` gets the log back.

use crate::network::{AppendReply, RaftCall, RaftReply, RaftRpc};
use crate::sealed::{HandedOn, Sealed, WitnessCall};
use crate::store::disk::{Disk, Write};
use crate::store::envelope::{
    Ballot, Envelope, LogPosition, SnapshotEnvelope, StoredEntry, StoredMembership, StoredSnapshot, VERSION,
};
use crate::store::{StoreAt, StoreError};
use crate::timing::Timing;
use pgstead_types::{DeploymentId, NodeId, RecoveryId};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// The kind of every entry and snapshot in a witness's store.
const SEALED: &str = "sealed";

pub struct Witness {
    deployment: DeploymentId,
    recovery: Option<RecoveryId>,
    timing: Timing,
    disk: Disk,
    /// These three change only after the disk has.
    ballot: Option<Ballot>,
    snapshot: Option<Sealed>,
    /// The entries after the snapshot, by index.
    entries: BTreeMap<u64, Sealed>,
    /// Until then a leader counts as alive, and no other node gets a vote.
    led_until: Duration,
    /// Until then an election is under way, and no other node gets the log to start one.
    busy_until: Duration,
}

impl Witness {
    /// `recovery` is that of the group which the witness has joined.
    pub fn open(
        at: StoreAt,
        node: NodeId,
        deployment: DeploymentId,
        recovery: Option<RecoveryId>,
        timing: Timing,
    ) -> Result<Self, StoreError> {
        let (disk, contents) = Disk::open(at, node, deployment)?;
        let read = |at: Option<LogPosition>, kind: String, body: Value| match (at, body) {
            (Some(at), Value::String(base64)) if kind == SEALED => Ok(Sealed { at, base64 }),
            _ => Err(StoreError::Damaged {
                place: disk.place().to_string(),
                what: "log".into(),
                why: format!("a witness stores only sealed entries, and this one is a {kind:?}"),
            }),
        };
        let snapshot = match contents.snapshot.map(|stored| (stored.last, stored.envelope)) {
            Some((at, SnapshotEnvelope::Unknown { kind, body, .. })) => Some(read(at, kind, body)?),
            Some((at, SnapshotEnvelope::Known(_))) => Some(read(at, "record".into(), Value::Null)?),
            None => None,
        };
        let mut entries = BTreeMap::new();
        for (index, StoredEntry { at, envelope }) in contents.entries {
            entries.insert(index, read(Some(at), envelope.kind, envelope.body)?);
        }
        let (ballot, led_until, busy_until) = (contents.ballot, Duration::ZERO, Duration::ZERO);
        Ok(Self { deployment, recovery, timing, disk, ballot, snapshot, entries, led_until, busy_until })
    }

    /// The end of its log.
    pub fn last(&self) -> Option<LogPosition> {
        self.entries.values().next_back().or(self.snapshot.as_ref()).map(|last| last.at)
    }

    /// Answers a Raft message, after everything that the answer promises is on the disk. `now` is the time since any fixed moment.
    /// After an error, the witness must be opened again.
    pub fn handle(&mut self, rpc: RaftRpc, now: Duration) -> Result<RaftReply, StoreError> {
        if (rpc.deployment, rpc.recovery, rpc.to) != (self.deployment, self.recovery, self.disk.node()) {
            return Ok(refused("this witness belongs to another Raft group"));
        }
        let RaftCall::Witness(call) = rpc.call else { return Ok(refused("a witness takes only sealed messages")) };
        Ok(match call {
            WitnessCall::Append { ballot, previous, entries } => match self.follow(ballot, now)? {
                Some(higher) => RaftReply::Append(AppendReply::HigherVote(higher)),
                None => self.append(previous, entries)?,
            },
            WitnessCall::Snapshot { ballot, snapshot } => {
                let higher = self.follow(ballot, now)?;
                if higher.is_none() {
                    self.install(snapshot)?;
                }
                RaftReply::Snapshot { ballot: higher.unwrap_or(ballot) }
            }
            WitnessCall::Vote { ballot, last, leadership_transfer } => {
                let granted = self.would_grant(ballot, last) && (leadership_transfer || now >= self.led_until);
                if granted {
                    self.save_ballot(ballot)?;
                    (self.led_until, self.busy_until) = (now, now + self.timing.election_min);
                }
                self.vote_reply(ballot, granted)
            }
            WitnessCall::PreVote { ballot, last } => {
                self.vote_reply(ballot, self.would_grant(ballot, last) && now >= self.led_until)
            }
            WitnessCall::HandOn { last, committed } => self.hand_on(last, committed, now),
        })
    }

    /// openraft's order of votes: a later term wins, and within a term the leader wins over every candidate.
    fn accepts(&self, new: Ballot) -> bool {
        self.ballot
            .is_none_or(|held| new == held || (new.term, new.granted_by_quorum) > (held.term, held.granted_by_quorum))
    }

    fn save_ballot(&mut self, ballot: Ballot) -> Result<(), StoreError> {
        if self.ballot != Some(ballot) {
            self.disk.write(&[Write::Ballot(ballot)])?;
            self.ballot = Some(ballot);
        }
        Ok(())
    }

    /// Takes the sender as its leader, or returns the higher vote that forbids it.
    fn follow(&mut self, leader: Ballot, now: Duration) -> Result<Option<Ballot>, StoreError> {
        if !self.accepts(leader) {
            return Ok(self.ballot);
        }
        self.save_ballot(leader)?;
        self.led_until = now + self.timing.election_max;
        Ok(None)
    }

    /// A vote in the witness's own name is for exactly the log that it has now. See `hand_on`.
    fn would_grant(&self, candidate: Ballot, last: Option<LogPosition>) -> bool {
        self.accepts(candidate)
            && if candidate.node == self.disk.node() { last == self.last() } else { last >= self.last() }
    }

    fn vote_reply(&self, asked: Ballot, granted: bool) -> RaftReply {
        let none = Ballot { term: 0, granted_by_quorum: false, ..asked };
        RaftReply::Vote { ballot: self.ballot.unwrap_or(none), granted, last: self.last() }
    }

    /// A snapshot has only committed entries, which every later leader has too.
    fn has(&self, at: LogPosition) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| at.index <= snapshot.at.index)
            || self.entries.get(&at.index).is_some_and(|entry| entry.at == at)
    }

    fn append(&mut self, previous: Option<LogPosition>, mut entries: Vec<Sealed>) -> Result<RaftReply, StoreError> {
        if previous.is_some_and(|at| !self.has(at)) {
            return Ok(RaftReply::Append(AppendReply::Conflict));
        }
        if entries.iter().zip(index_after(previous)..).any(|(entry, index)| entry.at.index != index) {
            return Ok(refused("the entries do not follow each other"));
        }
        // A delayed message must not take away the entries that came after it.
        let new = entries.split_off(entries.iter().take_while(|entry| self.has(entry.at)).count());
        if let Some(from) = new.first().map(|first| first.at.index) {
            let stored = |entry: &Sealed| StoredEntry {
                at: entry.at,
                envelope: Envelope { version: VERSION, kind: SEALED.into(), body: entry.base64.clone().into() },
            };
            self.disk.write(&[Write::TruncateFrom(from), Write::Append(new.iter().map(stored).collect())])?;
            self.entries.split_off(&from);
            self.entries.extend(new.into_iter().map(|entry| (entry.at.index, entry)));
        }
        Ok(RaftReply::Append(AppendReply::Success))
    }

    /// Replaces the entries that the snapshot has. The later ones stay if they continue it.
    fn install(&mut self, snapshot: Sealed) -> Result<(), StoreError> {
        let at = snapshot.at;
        if self.snapshot.as_ref().is_some_and(|held| held.at.index >= at.index) {
            return Ok(());
        }
        let stored = StoredSnapshot {
            last: Some(at),
            membership: StoredMembership { voter_sets: Vec::new(), nodes: BTreeMap::new() },
            membership_at: None,
            envelope: SnapshotEnvelope::Unknown {
                version: VERSION,
                kind: SEALED.into(),
                body: snapshot.base64.clone().into(),
            },
        };
        let continues = self.has(at);
        let mut batch = vec![Write::Snapshot(serde_json::to_vec(&stored).expect("it is plain JSON")), Write::Purge(at)];
        batch.extend((!continues).then_some(Write::TruncateFrom(0)));
        self.disk.write(&batch)?;
        self.entries.retain(|index, _| continues && *index > at.index);
        self.snapshot = Some(snapshot);
        Ok(())
    }

    fn hand_on(&mut self, last: Option<LogPosition>, committed: Option<LogPosition>, now: Duration) -> RaftReply {
        if now < self.led_until.max(self.busy_until) || self.last() <= last {
            return refused("the witness has a leader, or no entry that the caller lacks");
        }
        if committed.is_some_and(|at| !self.has(at)) {
            return refused("the witness's log lacks a committed entry");
        }
        self.busy_until = now + self.timing.election_max;
        let from = index_after(committed);
        RaftReply::HandedOn(HandedOn {
            term: self.ballot.map_or(0, |ballot| ballot.term),
            snapshot: self.snapshot.as_ref().filter(|snapshot| snapshot.at.index >= from).cloned(),
            entries: self.entries.range(from..).map(|(_, entry)| entry.clone()).collect(),
        })
    }
}

fn index_after(at: Option<LogPosition>) -> u64 {
    at.map_or(0, |at| at.index.saturating_add(1))
}

fn refused(why: &str) -> RaftReply {
    RaftReply::Refused { why: why.to_string() }
}
