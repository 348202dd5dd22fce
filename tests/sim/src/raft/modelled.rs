//! A model of Raft without messages, heartbeats or disks. Each entry is applied once, and the nodes share the result.
//!
//! It keeps what the rest of pgstead can see: elections take time and need a majority, a deposed leader does not know it, nodes get the
//! record late, and a proposal without an answer may still be recorded.

use super::{Outcome, PROPOSAL_LIMIT, ROUND_LIMIT, Raft, TIMING, WAY};
use crate::rng::Rng;
use pgstead_consensus::ProposeError;
use pgstead_types::Tick;
use pgstead_types::record::{Command, Record};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

struct Node {
    is_alive: bool,
    is_frozen: bool,
    /// The last leader that the node has heard, with its term.
    leader: Option<(usize, u64)>,
    record: Arc<Record>,
}

/// An entry in the leader's log that no majority has yet.
struct Entry {
    command: Command,
    /// The ticket and the deadline of the proposer, while it waits.
    awaited: Option<(u64, Tick)>,
}

pub struct ModelledRaft {
    now: Tick,
    rng: Rng,
    nodes: Vec<Node>,
    /// The leader of the newest term, unless it has died.
    leader: Option<usize>,
    term: u64,
    committed: Arc<Record>,
    uncommitted: Vec<Entry>,
    /// The quorum rounds, each with its node, its ticket and its deadline.
    rounds: Vec<(usize, u64, Tick)>,
    /// The time of the next election, while the leader has no majority.
    election: Option<Tick>,
    next_step: Option<Tick>,
    cut: BTreeSet<(usize, usize)>,
    is_silent: bool,
    loss: u64,
    late_ms: u64,
    changed: bool,
    outcomes: Vec<(u64, Outcome)>,
    confirmed: Vec<(u64, bool)>,
}

impl ModelledRaft {
    pub fn found(seed: u64, count: usize) -> Self {
        let committed = Arc::<Record>::default();
        let node = |_| Node { is_alive: true, is_frozen: false, leader: Some((0, 1)), record: committed.clone() };
        Self {
            now: Tick::default(),
            rng: Rng::new(seed ^ 0xA17),
            nodes: (0..count).map(node).collect(),
            leader: Some(0),
            term: 1,
            committed,
            uncommitted: Vec::new(),
            rounds: Vec::new(),
            election: None,
            next_step: None,
            cut: BTreeSet::new(),
            is_silent: false,
            loss: 0,
            late_ms: 0,
            changed: false,
            outcomes: Vec::new(),
            confirmed: Vec::new(),
        }
    }

    fn passes(&self, from: usize, to: usize) -> bool {
        let runs = |n: usize| self.nodes[n].is_alive && !self.nodes[n].is_frozen;
        runs(from) && runs(to) && (from == to || !(self.is_silent || self.cut.contains(&(from, to))))
    }

    /// Whether a majority of the nodes answers `n` and agrees.
    fn has_majority(&self, n: usize, agrees: impl Fn(usize) -> bool) -> bool {
        let answers = (0..self.nodes.len()).filter(|m| self.passes(n, *m) && self.passes(*m, n) && agrees(*m));
        answers.count() * 2 > self.nodes.len()
    }

    fn step_at(&mut self, at: Tick) {
        self.next_step = Some(self.next_step.map_or(at, |planned| planned.min(at)));
    }

    /// Plans a step after one round trip. A lost message is repeated with the next heartbeat.
    fn step_soon(&mut self) {
        let repetition = if self.rng.chance(self.loss) { TIMING.heartbeat } else { Duration::ZERO };
        let at = self.now + 2 * WAY + self.rng.ms(0, 2 * self.late_ms) + repetition;
        self.step_at(at);
    }

    fn step(&mut self) {
        self.replicate();
        match self.leader.filter(|leader| self.has_majority(*leader, |_| true)) {
            Some(leader) => self.commit(leader),
            None => self.elect(),
        }
        self.end_waits();
    }

    fn replicate(&mut self) {
        let Some(leader) = self.leader else { return };
        let (known, record) = (Some((leader, self.term)), self.nodes[leader].record.clone());
        for n in 0..self.nodes.len() {
            let node = &self.nodes[n];
            if !self.passes(leader, n) || (node.leader == known && Arc::ptr_eq(&node.record, &record)) {
                continue;
            }
            if self.rng.chance(2 * self.loss) {
                self.step_soon();
                continue;
            }
            let node = &mut self.nodes[n];
            node.leader = known;
            if node.record.revision <= record.revision {
                node.record = record.clone();
            }
            self.changed = true;
        }
    }

    fn commit(&mut self, leader: usize) {
        self.election = None;
        for entry in std::mem::take(&mut self.uncommitted) {
            let mut record = Record::clone(&self.committed);
            let result = record.apply(&entry.command);
            if result.is_ok() {
                self.committed = Arc::new(record);
            }
            self.outcomes.extend(entry.awaited.map(|(ticket, _)| (ticket, Ok(result))));
        }
        self.confirmed.extend(self.rounds.extract_if(.., |(n, ..)| *n == leader).map(|(_, ticket, _)| (ticket, true)));
        if !Arc::ptr_eq(&self.nodes[leader].record, &self.committed) {
            self.nodes[leader].record = self.committed.clone();
            self.changed = true;
            self.step_soon();
        }
    }

    /// A node that still hears the leader gives no vote. The winner acts on its own record until its first entry is committed.
    fn elect(&mut self) {
        let timeout = TIMING.election_min + self.rng.ms(0, TIMING.election_max.as_millis() as u64);
        let due = *self.election.get_or_insert(self.now + timeout);
        if self.now < due {
            return self.step_at(due);
        }
        self.election = None;
        let votes = |n: usize| self.leader.is_none_or(|leader| !self.passes(leader, n));
        let (count, first) = (self.nodes.len(), self.rng.clone().below(self.nodes.len() as u64) as usize);
        let candidates =
            (first..first + count).map(|n| n % count).filter(|n| votes(*n) && self.has_majority(*n, votes));
        let Some(winner) = candidates.max_by_key(|n| self.nodes[*n].record.revision) else { return };
        self.term += 1;
        (self.leader, self.nodes[winner].leader) = (Some(winner), Some((winner, self.term)));
        for (ticket, _) in self.uncommitted.iter_mut().filter_map(|entry| entry.awaited.take()) {
            self.outcomes.push((ticket, Err(ProposeError::LeadershipLost)));
        }
        let replicated = self.rng.below(self.uncommitted.len() as u64 + 1);
        self.uncommitted.truncate(replicated as usize);
        self.changed = true;
        self.step_soon();
    }

    fn end_waits(&mut self) {
        let now = self.now;
        let late = self.uncommitted.iter_mut().filter_map(|entry| entry.awaited.take_if(|(_, end)| *end <= now));
        let unknown = || Err(ProposeError::OutcomeUnknown { waited: PROPOSAL_LIMIT });
        self.outcomes.extend(late.map(|(ticket, _)| (ticket, unknown())));
        self.confirmed
            .extend(self.rounds.extract_if(.., |(.., end)| *end <= now).map(|(_, ticket, _)| (ticket, false)));
        let proposals = self.uncommitted.iter().filter_map(|entry| Some(entry.awaited?.1));
        if let Some(end) = proposals.chain(self.rounds.iter().map(|(.., end)| *end)).min() {
            self.step_at(end);
        }
        self.changed |= !self.outcomes.is_empty() || !self.confirmed.is_empty();
    }
}

impl Raft for ModelledRaft {
    fn kill(&mut self, n: usize) {
        (self.nodes[n].is_alive, self.nodes[n].leader) = (false, None);
        self.leader.take_if(|leader| *leader == n);
        self.rounds.retain(|(of, ..)| *of != n);
        self.step_soon();
    }
    fn start(&mut self, n: usize) {
        self.changed |= !std::mem::replace(&mut self.nodes[n].is_alive, true);
        self.step_soon();
    }
    fn freeze(&mut self, n: usize) {
        self.nodes[n].is_frozen = true;
        self.step_soon();
    }
    fn thaw(&mut self, n: usize) {
        self.nodes[n].is_frozen = false;
        self.step_soon();
    }
    fn set_message_faults(&mut self, loss: u64, late_ms: u64) {
        (self.loss, self.late_ms) = (loss, late_ms);
    }
    fn cut(&mut self, from: usize, to: usize) {
        self.cut.insert((from, to));
        self.step_soon();
    }
    fn join(&mut self, from: usize, to: usize) {
        self.cut.remove(&(from, to));
        self.step_soon();
    }
    fn silence(&mut self, silent: bool) {
        self.is_silent = silent;
        self.step_soon();
    }

    fn advance(&mut self, to: Tick) -> Tick {
        while !self.changed {
            let Some(at) = self.next_step.take_if(|at| *at <= to) else {
                self.now = self.now.max(to);
                break;
            };
            self.now = self.now.max(at);
            self.step();
        }
        self.now
    }
    fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }
    fn propose(&mut self, n: usize, ticket: u64, command: Command) {
        if self.leader == Some(n) {
            self.uncommitted.push(Entry { command, awaited: Some((ticket, self.now + PROPOSAL_LIMIT)) });
        } else {
            self.outcomes.push((ticket, Err(ProposeError::NoQuorum)));
        }
        self.step_soon();
    }
    fn take_outcomes(&mut self) -> Vec<(u64, Outcome)> {
        std::mem::take(&mut self.outcomes)
    }
    fn confirm(&mut self, n: usize, ticket: u64) {
        self.rounds.push((n, ticket, self.now + ROUND_LIMIT));
        self.step_soon();
    }
    fn take_confirmed(&mut self) -> Vec<(u64, bool)> {
        std::mem::take(&mut self.confirmed)
    }

    fn record(&self, n: usize) -> Arc<Record> {
        self.nodes[n].record.clone()
    }
    fn leads(&self, n: usize) -> Option<u64> {
        self.nodes[n].leader.filter(|(leader, _)| *leader == n).map(|(_, term)| term)
    }
    fn leader_known_to(&self, n: usize) -> Option<usize> {
        self.nodes[n].leader.map(|(leader, _)| leader)
    }
}
