//! One state of the exhaustive check, the transitions that can follow it, and the properties that it must satisfy.

use crate::member::{
    Data, Entry, Member, Postgres, Primary, PromiseHeld, REVISION, SyncSetHeld, WalContent, member_id,
};
use pgstead_agent::Action;
use pgstead_types::record::{ClusterChange, ClusterRecord, Command, Record};
use std::collections::hash_map::DefaultHasher;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

mod bounds;
mod controller;
mod initial_record;

use bounds::CLUSTER;
use initial_record::initial_record;
use pgstead_types::{Epoch, Incarnation, WallTime};

pub use bounds::{Bounds, Flaw};

/// The event that leads from one state to the next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Transition {
    Write {
        at: usize,
    },
    /// A standby receives the next WAL record, flushes it and sends an acknowledgement.
    Replicate {
        to: usize,
    },
    Connect {
        from: usize,
    },
    /// A standby's acknowledgement arrives at the primary.
    Hear {
        from: usize,
    },
    Crash {
        whom: usize,
    },
    LoseData {
        whom: usize,
    },
    /// All processes of the primary have loaded the new sync set.
    Loaded {
        at: usize,
    },
    Step {
        of: usize,
        step: pgstead_types::Step,
    },
    /// The controller changes the record. `hears` has one bit for each node whose report it has.
    Decide {
        hears: u8,
        change: &'static str,
    },
    /// The controller keeps a leader that it needs and does not hear. Nothing changes.
    Hold,
    BeginEpoch {
        preferred: Option<usize>,
    },
}

impl fmt::Display for Transition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

#[derive(Clone, Debug)]
pub struct State {
    pub record: Arc<ClusterRecord>,
    /// The hash of the record, computed once per change.
    record_hash: (u64, u64),
    pub members: Vec<Member>,
    pub acknowledged: BTreeSet<u8>,
    pub acknowledged_in: Epoch,
    pub rows: u8,
    pub crashes: u8,
    pub losses: u8,
}

/// The possible next events, each with the resulting state or the property that it violates.
pub type Next = Vec<(Transition, Result<State, String>)>;

impl State {
    /// The initial state: epoch 1 is confirmed, all standbys stream, and no row is written.
    pub fn start(bounds: &Bounds) -> Self {
        let record = initial_record(bounds);
        let cluster = &record.clusters[&CLUSTER];
        let wal =
            vec![Entry { timeline: 1, what: WalContent::Made }, Entry { timeline: 2, what: WalContent::EndOfRecovery }];
        let incarnations: BTreeSet<Incarnation> =
            (1..bounds.members).map(|n| Incarnation { member: member_id(n), number: 1 }).collect();
        let upstream = pgstead_types::report::Upstream::of(member_id(0), Epoch(1));
        let member = |n: usize| Member {
            data: Some(Data { number: 1, wal: wal.clone() }),
            held: 1,
            promised: Epoch(1),
            answer: None,
            postgres: if n == 0 {
                Postgres::Primary(Primary {
                    epoch: Epoch(1),
                    timeline: 2,
                    fork: 1,
                    sync: SyncSetHeld::from(&cluster.configs[0].sync_set),
                    before: BTreeSet::new(),
                    admitted: incarnations.clone(),
                    open: true,
                    senders: incarnations.iter().map(|incarnation| (*incarnation, Some(2))).collect(),
                })
            } else {
                Postgres::Standby { upstream: Some(upstream) }
            },
            ack_in_transit: None,
        };
        Self {
            record: Arc::new(cluster.clone()),
            record_hash: hash_record(cluster),
            members: (0..bounds.members).map(member).collect(),
            acknowledged: BTreeSet::new(),
            acknowledged_in: Epoch(0),
            rows: 0,
            crashes: 0,
            losses: 0,
        }
    }

    /// Two 64-bit hashes that identify the state. Among ten million states, the chance of a collision is one in 10^24.
    pub fn hashes(&self) -> (u64, u64) {
        let hash = |seed: u8| {
            let mut hasher = DefaultHasher::new();
            (seed, self.record_hash, &self.members, &self.acknowledged, self.acknowledged_in).hash(&mut hasher);
            (self.rows, self.crashes, self.losses).hash(&mut hasher);
            hasher.finish()
        };
        (hash(1), hash(2))
    }

    pub fn next(&self, bounds: &Bounds) -> Next {
        let mut next = Next::new();
        for n in 0..self.members.len() {
            self.write(n, bounds, &mut next);
            self.stream(n, &mut next);
            self.hear(n, &mut next);
            self.load(n, &mut next);
            self.step(n, &mut next);
            self.break_down(n, bounds, &mut next);
        }
        self.decide(bounds, &mut next);
        self.begin_epoch(bounds, &mut next);
        next
    }

    fn index(&self, member: pgstead_types::MemberId) -> Option<usize> {
        (0..self.members.len()).find(|n| member_id(*n) == member)
    }
    fn primary(&self, n: usize) -> Option<&Primary> {
        match &self.members[n].postgres {
            Postgres::Primary(primary) => Some(primary),
            Postgres::Down | Postgres::Standby { .. } => None,
        }
    }
    fn primary_mut(&mut self, n: usize) -> Option<&mut Primary> {
        match &mut self.members[n].postgres {
            Postgres::Primary(primary) => Some(primary),
            Postgres::Down | Postgres::Standby { .. } => None,
        }
    }

    fn write(&self, n: usize, bounds: &Bounds, next: &mut Next) {
        let Some(timeline) = self.primary(n).filter(|primary| primary.open).map(|primary| primary.timeline) else {
            return;
        };
        if self.rows >= bounds.rows {
            return;
        }
        let mut after = self.clone();
        after.rows += 1;
        let what = WalContent::Row(after.rows);
        if let Some(data) = after.members[n].data.as_mut() {
            data.wal.push(Entry { timeline, what });
        }
        next.push((Transition::Write { at: n }, after.acknowledge(n)));
    }

    /// A standby connects to the primary of its upstream's epoch, or receives the next WAL record from it.
    fn stream(&self, n: usize, next: &mut Next) {
        let (Some(upstream), Some(incarnation)) = (self.members[n].upstream(), self.members[n].incarnation(n)) else {
            return;
        };
        let Some(leader) = self.index(upstream.leader) else { return };
        let Some(primary) = self.primary(leader).filter(|primary| primary.epoch == upstream.epoch) else { return };
        let (mine, theirs) = (self.members[n].wal(), self.members[leader].wal());
        let is_prefix = theirs.starts_with(mine);
        if !primary.senders.contains_key(&incarnation) {
            if !primary.admitted.contains(&incarnation) || !admits(theirs, mine) {
                return;
            }
            let mut after = self.clone();
            if let Some(primary) = after.primary_mut(leader) {
                primary.senders.insert(incarnation, None);
            }
            after.members[n].ack_in_transit = Some((upstream.epoch, incarnation, mine.len()));
            let after = match is_prefix {
                true => Ok(after),
                false => Err(format!("member {n} streams from {leader} with a log that is no prefix of its own")),
            };
            next.push((Transition::Connect { from: n }, after));
        } else if is_prefix && mine.len() < theirs.len() {
            let mut after = self.clone();
            let record = theirs[mine.len()];
            if let Some(data) = after.members[n].data.as_mut() {
                data.wal.push(record);
            }
            after.members[n].ack_in_transit = Some((upstream.epoch, incarnation, mine.len() + 1));
            next.push((Transition::Replicate { to: n }, Ok(after)));
        }
    }

    fn hear(&self, n: usize, next: &mut Next) {
        let Some((epoch, incarnation, count)) = self.members[n].ack_in_transit else { return };
        let mut after = self.clone();
        after.members[n].ack_in_transit = None;
        let leader = (0..self.members.len()).find(|n| {
            self.primary(*n).is_some_and(|primary| primary.epoch == epoch && primary.senders.contains_key(&incarnation))
        });
        let Some(leader) = leader else {
            next.push((Transition::Hear { from: n }, Ok(after)));
            return;
        };
        if let Some(primary) = after.primary_mut(leader) {
            primary.senders.insert(incarnation, Some(count));
        }
        next.push((Transition::Hear { from: n }, after.acknowledge(leader)));
    }

    fn load(&self, n: usize, next: &mut Next) {
        if self.primary(n).is_some_and(|primary| !primary.before.is_empty()) {
            let mut after = self.clone();
            if let Some(primary) = after.primary_mut(n) {
                primary.before.clear();
            }
            next.push((Transition::Loaded { at: n }, after.acknowledge(n)));
        }
    }

    /// Acknowledges every waiting commit that enough standbys have flushed. Delays are modelled only by acknowledgements in transit.
    fn acknowledge(mut self, n: usize) -> Result<Self, String> {
        let Some(primary) = self.primary(n).filter(|primary| primary.open).cloned() else { return Ok(self) };
        for (at, entry) in self.members[n].wal().to_vec().into_iter().enumerate() {
            let WalContent::Row(row) = entry.what else { continue };
            let waits = entry.timeline == primary.timeline && !self.acknowledged.contains(&row);
            if !waits || !primary.acknowledges(at + 1) {
                continue;
            }
            if primary.epoch < self.acknowledged_in {
                return Err(format!(
                    "member {n} acknowledges row {row} in epoch {} after epoch {} has",
                    primary.epoch, self.acknowledged_in
                ));
            }
            if primary.epoch == self.record.epoch && !self.record.is_confirmed() {
                return Err(format!("member {n} acknowledges row {row} in the unconfirmed epoch {}", primary.epoch));
            }
            self.acknowledged_in = primary.epoch;
            self.acknowledged.insert(row);
        }
        Ok(self)
    }

    fn break_down(&self, n: usize, bounds: &Bounds, next: &mut Next) {
        if self.crashes < bounds.crashes && self.members[n].postgres != Postgres::Down {
            let mut after = self.clone();
            after.crashes += 1;
            after.members[n].postgres = Postgres::Down;
            if let Some(data) = after.members[n].data.as_mut().filter(|_| bounds.flaw == Some(Flaw::DisksLie)) {
                data.wal.pop();
            }
            next.push((Transition::Crash { whom: n }, Ok(after)));
        }
        if self.losses < bounds.losses && self.members[n].data.is_some() {
            let mut after = self.clone();
            after.losses += 1;
            after.members[n].postgres = Postgres::Down;
            after.members[n].data = None;
            next.push((Transition::LoseData { whom: n }, Ok(after)));
        }
    }

    /// Executes the real agent's next action for member `n` as one atomic event.
    fn step(&self, n: usize, next: &mut Next) {
        let report = self.members[n].report(n, CLUSTER);
        let Some(action) = pgstead_agent::decide(&self.record, member_id(n), &report).action else { return };
        let step = action.step();
        let mut after = self.clone();
        if after.carry_out(n, action) {
            next.push((Transition::Step { of: n, step }, after.acknowledge(n)));
        }
    }

    /// Applies an action to member `n`. Returns false if the action fails, which changes nothing.
    fn carry_out(&mut self, n: usize, action: Action) -> bool {
        let member = &mut self.members[n];
        match action {
            Action::StartStandby { .. } => member.postgres = Postgres::Standby { upstream: None },
            Action::SavePromise { epoch } => (member.promised, member.answer) = (epoch, None),
            Action::CutUpstream => member.postgres = Postgres::Standby { upstream: None },
            Action::AnswerPromise { epoch } => {
                let Some(data) = &member.data else { return false };
                let incarnation = Incarnation { member: member_id(n), number: data.number };
                member.answer = Some(PromiseHeld { epoch, incarnation, position: data.position() });
            }
            Action::Fence | Action::StopCleanly { .. } => member.postgres = Postgres::Down,
            Action::Promote { epoch, timeline, sync_set, admitted } => {
                let Some(data) = member.data.as_mut() else { return false };
                if member.promised != epoch {
                    return false;
                }
                let fork = data.wal.len();
                data.wal.push(Entry { timeline: timeline.0, what: WalContent::EndOfRecovery });
                member.postgres = Postgres::Primary(Primary {
                    epoch,
                    timeline: timeline.0,
                    fork,
                    sync: SyncSetHeld::from(&sync_set),
                    before: BTreeSet::new(),
                    admitted,
                    open: false,
                    senders: BTreeMap::new(),
                });
            }
            Action::OpenClients | Action::HoldClients { .. } => {
                let open = action == Action::OpenClients;
                let Some(primary) = self.primary_mut(n) else { return false };
                primary.open = open;
            }
            Action::UpdateSyncSet { by: _, epoch, sync_set, admitted } => {
                let Some(primary) = self.primary_mut(n).filter(|primary| primary.epoch == epoch) else { return false };
                let wanted = SyncSetHeld::from(&sync_set);
                if primary.sync != wanted {
                    primary.before.insert(std::mem::replace(&mut primary.sync, wanted));
                }
                primary.senders.retain(|incarnation, _| admitted.contains(incarnation));
                primary.admitted = admitted;
            }
            Action::Follow { of } => {
                if of.epoch < member.promised {
                    return false;
                }
                member.postgres = Postgres::Standby { upstream: Some(of) };
            }
            Action::Clone { incarnation, from, epoch } | Action::Rewind { incarnation, from, epoch } => {
                let Some(leader) = self.index(from) else { return false };
                let serves = |primary: &&Primary| primary.epoch == epoch && primary.admitted.contains(&incarnation);
                if self.primary(leader).filter(serves).is_none() {
                    return false;
                }
                let wal = self.members[leader].wal().to_vec();
                let member = &mut self.members[n];
                member.data = Some(Data { number: incarnation.number, wal });
                member.held = incarnation.number;
                member.postgres = Postgres::Down;
            }
            // The model does not cover creation, deletion, planned changes, unhealthy members or cascading.
            Action::FetchLog { .. }
            | Action::CreateVolume
            | Action::InitDatabase { .. }
            | Action::AdoptData { .. }
            | Action::LimitWrites { .. }
            | Action::DiscardPartial
            | Action::Relay { .. }
            | Action::Checkpoint { .. }
            | Action::PrepareUpgrade
            | Action::Convert
            | Action::TakeDelta
            | Action::EnableChecksums
            | Action::RemoveVolume => return false,
        }
        true
    }

    /// Applies a change with the record's real transition. `None` if the record refuses it.
    fn changed(&self, change: &ClusterChange) -> Option<Self> {
        let mut record = Record::default();
        record.clusters.insert(CLUSTER, (*self.record).clone());
        let command = Command::ChangeCluster {
            at: WallTime(0),
            cluster: CLUSTER,
            revision: self.record.revision,
            change: change.clone(),
        };
        record.apply(&command).ok()?;
        let mut cluster = record.clusters.remove(&CLUSTER)?;
        // Revisions are reset, so that equal records reached by different paths count as one state.
        cluster.revision = REVISION;
        for change in cluster.configs.iter_mut().filter_map(|config| config.target.as_mut()) {
            change.revision = REVISION;
        }
        let mut after = self.clone();
        after.record_hash = hash_record(&cluster);
        after.record = Arc::new(cluster);
        Some(after)
    }

    /// Checks that the leader's WAL has every acknowledged row, from its choice on.
    fn hold_property(self) -> Result<Self, String> {
        let Some(leader) = self.record.leadership.leader() else { return Ok(self) };
        let Some(n) = self.index(leader) else { return Err("the leader is no member".into()) };
        let Some(data) = &self.members[n].data else { return Ok(self) };
        let has: BTreeSet<u8> = data.rows().collect();
        let lost: Vec<u8> = self.acknowledged.difference(&has).copied().collect();
        match lost.is_empty() {
            true => Ok(self),
            false => Err(format!(
                "the leader of epoch {}, member {n}, lacks the acknowledged rows {lost:?}",
                self.record.epoch
            )),
        }
    }
}

fn hash_record(record: &ClusterRecord) -> (u64, u64) {
    let text = format!(
        "{:?}{:?}{:?}{:?}{:?}{:?}",
        record.epoch,
        record.leadership,
        record.configs,
        record.history,
        record.last_timeline,
        record.members.values().map(|member| member.incarnation).collect::<Vec<_>>(),
    );
    let hash = |seed: u8| {
        let mut hasher = DefaultHasher::new();
        (seed, &text).hash(&mut hasher);
        hasher.finish()
    };
    (hash(1), hash(2))
}

/// Postgres' own check of a connecting standby: its timeline is in the primary's history, and it is not past the fork point.
fn admits(theirs: &[Entry], mine: &[Entry]) -> bool {
    let Some(timeline) = mine.last().map(|entry| entry.timeline) else { return false };
    let is_current = theirs.last().is_some_and(|entry| entry.timeline == timeline);
    theirs.iter().rposition(|entry| entry.timeline == timeline).is_some_and(|last| is_current || mine.len() <= last + 1)
}
