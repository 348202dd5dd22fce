//! Chooses the clusters about which the controller decides next. The work for a report, a change or a timer does not grow with the
//! deployment, and one turn is short. The daemon adds the clock, Raft and logging.

mod proposals;
mod replaced_leaders;
mod timers;

pub use proposals::ProposalEnd;

use crate::assessments::evidence::evidence_for;
use crate::assessments::patience::has_only_paused;
use crate::decide::decide;
use crate::memory::Memory;
use crate::observed::{Observed, Presence, Silence};
use crate::plan::Plan;
use crate::situations::upgrade::decide_upgrade;
use crate::timeouts::Policy;
use pgstead_types::lease::LeaseGrant;
use pgstead_types::record::{CONSOLE, ClusterChange, ClusterRecord, Command, Lifecycle, Record};
use pgstead_types::report::update::{NeedsWholeReport, ReportUpdate};
use pgstead_types::{ClusterId, Finding, NodeId, SharedMap, Tick, WallTime};
use proposals::Proposals;
use replaced_leaders::ReplacedLeaders;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use timers::Timers;

/// A turn takes about a millisecond with this many decisions. Reports and lease grants wait for one turn at most.
const DECISIONS_PER_TURN_MAX: usize = 64;
/// Enough to fill Raft's batches. Many more would delay the quorum rounds for leases, which queue behind them.
const PROPOSALS_MAX: usize = 128;
/// The other proposals are kept free for changes of leader.
const ORDINARY_PROPOSALS_MAX: usize = PROPOSALS_MAX / 2;
/// A review is a decision without a cause. It reads the gauges, which trigger no decision. This gives 1,000 reviews a second at most.
const REVIEW_PAUSE_PER_CLUSTER: Duration = Duration::from_millis(1);
const REVIEW_PAUSE_MIN: Duration = Duration::from_millis(500);
const URGENT_REVIEW_PAUSE_MIN: Duration = Duration::from_millis(200);
/// The first decision of a turn goes to a cluster that has waited this long, however many others have a higher priority.
const STARVED_AFTER: Duration = Duration::from_secs(1);
const TIDY_EVERY: Duration = Duration::from_secs(3600);

/// The state of a controller in one Raft term.
pub struct Agenda {
    observed: Observed,
    /// The record and the policy of the last turn.
    record: Arc<Record>,
    policy: Policy,
    memories: BTreeMap<ClusterId, Memory>,
    /// A cluster without findings has no entry.
    findings: SharedMap<ClusterId, Vec<Finding>>,
    /// The clusters that need a decision, each with the time from which it does. Clients wait for the urgent ones.
    urgent: Timers<ClusterId>,
    ordinary: Timers<ClusterId>,
    urgent_reviews: Timers<ClusterId>,
    reviews: Timers<ClusterId>,
    /// When each node counts as silent, unless it reports before.
    silences: Timers<NodeId>,
    proposals: Proposals,
    replaced: ReplacedLeaders,
    has_upgrades: bool,
    has_news_for_upgrades: bool,
    tidied_at: Tick,
}

/// The results of one turn.
#[derive(Debug, Default)]
pub struct Turn {
    /// The caller proposes each, and passes its end to [`Agenda::on_proposal_ended`].
    pub proposals: Vec<(ClusterId, Command)>,
    /// The findings that their clusters did not have before.
    pub appeared: Vec<(ClusterId, Finding)>,
    pub decisions: usize,
}

impl Agenda {
    /// Every node starts as unknown, which is neither healthy nor dead. `ended` are the daemons that were just seen to exit.
    pub fn new(now: Tick, policy: Policy, ended: BTreeSet<NodeId>) -> Self {
        Self {
            observed: Observed { now, since: now, elected: now, ended, ..Observed::default() },
            record: Arc::default(),
            policy,
            memories: BTreeMap::new(),
            findings: SharedMap::new(),
            urgent: Timers::new(),
            ordinary: Timers::new(),
            urgent_reviews: Timers::new(),
            reviews: Timers::new(),
            silences: Timers::new(),
            proposals: Proposals::default(),
            replaced: ReplacedLeaders::default(),
            has_upgrades: false,
            has_news_for_upgrades: false,
            tidied_at: now,
        }
    }

    pub fn observed(&self) -> &Observed {
        &self.observed
    }

    /// `None` before the first decision about the cluster.
    pub fn memory_of(&self, cluster: ClusterId) -> Option<&Memory> {
        self.memories.get(&cluster)
    }

    pub fn findings(&self) -> &SharedMap<ClusterId, Vec<Finding>> {
        &self.findings
    }

    /// Takes a node's message. Returns false if a newer one is known, or the node is locked out.
    pub fn on_update(&mut self, node: NodeId, update: ReportUpdate, at: Tick) -> Result<bool, NeedsWholeReport> {
        let was_fresh = self.observed.presence(node, &self.policy) == Presence::Fresh;
        let heard = self.observed.last_heard(node);
        let started = self.observed.nodes.get(&node).and_then(|seen| seen.report.started_at);
        let Some(applied) = self.observed.receive_update(node, update, at)? else { return Ok(false) };
        self.silences.set(node, at + self.policy.suspicion);
        if let Some(heard) = heard
            && (at.since(heard) >= self.policy.suspicion || self.observed.found_silent.contains_key(&node))
            && self.observed.nodes.get(&node).is_some_and(|seen| has_only_paused(seen, started, at.since(heard)))
        {
            self.observed.pauses.insert(node, (heard, at));
        }
        if self.observed.found_silent.contains_key(&node) {
            self.observed.found_silent.remove(&node);
        }
        self.has_news_for_upgrades = self.has_upgrades;
        if !applied.changed.is_empty() {
            self.observed.forget_locked_out(&self.record);
        }
        let mut changed = applied.changed;
        if let Some((before, seen)) = applied.host_before.zip(self.observed.nodes.get(&node)) {
            let (before, after) = (&*before, &seen.report);
            let parked = before.parking.keys().chain(after.parking.keys());
            changed.extend(parked.filter(|cluster| before.parking.get(*cluster) != after.parking.get(*cluster)));
            changed.extend(after.hooks.ended.difference(&before.hooks.ended).map(|(cluster, _)| *cluster));
        }
        changed.into_iter().for_each(|cluster| self.mark(cluster, at));
        if !was_fresh {
            self.mark_clusters_on(node, at);
        }
        Ok(true)
    }

    /// Notes that the connection of the node's last report has closed. Returns false if that was known.
    pub fn on_closed(&mut self, node: NodeId, at: Tick) -> bool {
        let session = self.observed.nodes.get(&node).map(|seen| seen.report.session);
        let is_news = session.is_some_and(|session| self.observed.closed(node, session, at));
        if is_news {
            self.mark_clusters_on(node, at);
            self.silences.set(node, at + self.policy.disconnect_grace);
        }
        is_news
    }

    /// Takes the result of an inquiry, unless the node has reported since its start.
    pub fn on_silence(&mut self, silence: Silence, now: Tick) {
        let (node, until) = (silence.node, now + self.policy.suspicion);
        if now.since(silence.since) < self.policy.suspicion
            && self.observed.nodes.get(&node).is_none_or(|seen| seen.reported_at < silence.since)
        {
            self.observed.found_silent.insert(node, (silence, until));
            self.mark_clusters_on(node, now);
        }
    }

    /// Notes when this node last heard the previous controller, whose silence then need not be waited out again. After a long time
    /// without a controller that says nothing: the node may just have returned, and have voted for this one.
    pub fn on_predecessor(&mut self, node: NodeId, heard: Tick) {
        let is_recent = self.observed.elected.since(heard) < 2 * self.policy.suspicion;
        self.observed.predecessor = is_recent.then_some((node, heard));
    }

    /// Notes that the controller's process did not run for a while. The silence of nodes in that time proves nothing.
    pub fn on_stall(&mut self, now: Tick) {
        let nodes = self.record.nodes.keys().chain(self.observed.nodes.keys());
        let before = BTreeMap::from_iter(nodes.map(|node| (*node, self.observed.presence(*node, &self.policy))));
        (self.observed.since, self.observed.predecessor) = (now, None);
        self.observed.found_silent.clear();
        for (node, before) in before {
            let presence = self.observed.presence(node, &self.policy);
            match presence {
                Presence::Fresh => self.silences.set(node, now + self.policy.suspicion),
                Presence::Doubtful { until } => self.silences.set(node, until),
                Presence::Gone | Presence::Silent { .. } => {}
            }
            // The last report of a node that was silent counts again.
            if presence != before {
                self.mark_clusters_on(node, now);
            }
        }
    }

    pub fn on_proposal_ended(&mut self, cluster: ClusterId, end: ProposalEnd, now: Tick) {
        self.proposals.on_ended(cluster, end, now);
        self.mark(cluster, now);
    }

    /// Notes a lease for the node, and returns it. `at` is the time of the answer, and no turn may have seen a newer record.
    pub fn grant(&mut self, record: &Arc<Record>, node: NodeId, at: Tick) -> LeaseGrant {
        self.follow(record);
        let lease = record.patience.lease(record.base_lease());
        self.observed.grant(node, at, lease);
        let lease_ms = u64::try_from(lease.lease.as_millis()).unwrap_or(u64::MAX);
        LeaseGrant { lease_ms, revision: record.revision, valid_from: Some(self.replaced.last_on(node)) }
    }

    /// The time of the next turn, unless the record changes before. The caller also takes a few turns a second for the reviews.
    pub fn next_turn(&self) -> Option<Tick> {
        let (now, in_flight) = (self.observed.now, self.proposals.count());
        let left_over = |reviews: &Timers<ClusterId>| reviews.next().filter(|at| *at <= now);
        let ordinary = [self.ordinary.next(), left_over(&self.urgent_reviews), left_over(&self.reviews)];
        let ordinary = ordinary.into_iter().flatten().min().filter(|_| in_flight < ORDINARY_PROPOSALS_MAX);
        let urgent = self.urgent.next().filter(|_| in_flight < PROPOSALS_MAX);
        [urgent, ordinary, self.silences.next(), self.has_news_for_upgrades.then_some(now)].into_iter().flatten().min()
    }

    /// Decides about a limited number of the clusters that are due, all on the one `record`.
    pub fn turn(&mut self, record: &Arc<Record>, policy: Policy, now: Tick, wall: WallTime) -> Turn {
        (self.observed.now, self.observed.wall, self.policy) = (now, wall, policy);
        self.observed.forget_locked_out(record);
        self.follow(record);
        while let Some(node) = self.silences.pop_due(now) {
            self.mark_clusters_on(node, now);
        }
        if now.since(self.tidied_at) >= TIDY_EVERY {
            self.tidied_at = now;
            self.observed.forget_old_interruptions();
        }
        let mut turn = Turn::default();
        while turn.decisions < DECISIONS_PER_TURN_MAX
            && let Some(id) = self.pop_due(turn.decisions)
        {
            // The end of a proposal in flight marks its cluster again.
            match record.clusters.get(&id) {
                Some(_) if self.proposals.is_in_flight(id) => {}
                Some(cluster) => self.decide(cluster, &mut turn),
                None => self.forget(id),
            }
        }
        self.decide_upgrades(record, &mut turn);
        turn
    }

    /// Marks the clusters that the changes since the last turn concern.
    fn follow(&mut self, record: &Arc<Record>) {
        if Arc::ptr_eq(record, &self.record) {
            return;
        }
        let (before, now) = (std::mem::replace(&mut self.record, record.clone()), self.observed.now);
        self.observed.follow_record(&before, record);
        self.replaced.follow(&before, record);
        self.has_upgrades = record.running_upgrades().next().is_some();
        record.clusters.changed_since(&before.clusters).for_each(|cluster| self.mark(cluster, now));
        if record.patience.serial != before.patience.serial {
            record.clusters.keys().for_each(|cluster| self.mark(*cluster, now));
        }
        for node in record.nodes.changed_since(&before.nodes) {
            if before.nodes.contains_key(&node) {
                self.mark_clusters_on(node, now);
            } else if let Presence::Doubtful { until } = self.observed.presence(node, &self.policy) {
                self.silences.set(node, until);
            }
        }
        for lock_out in record.trust.lock_outs.all.iter().filter(|lock_out| !before.is_locked_out(lock_out.node)) {
            self.mark_clusters_on(lock_out.node, now);
        }
    }

    fn mark(&mut self, id: ClusterId, at: Tick) {
        match self.record.clusters.get(&id).is_some_and(|cluster| self.is_urgent(cluster)) {
            true => self.urgent.set_no_later(id, at),
            false => self.ordinary.set_no_later(id, at),
        }
    }

    fn mark_clusters_on(&mut self, node: NodeId, at: Tick) {
        let record = self.record.clone();
        record.held_on(node).for_each(|(cluster, _)| self.mark(cluster.id, at));
    }

    /// Whether the cluster's clients may be waiting for a leader.
    fn is_urgent(&self, cluster: &ClusterRecord) -> bool {
        let is_lost =
            |leader| self.observed.fresh(cluster, leader, &self.policy).is_none_or(|seen| seen.as_primary().is_none());
        cluster.lifecycle == Lifecycle::Active
            && (!cluster.has_stable_roles()
                || cluster.switchover.is_some()
                || cluster.leadership.leader().is_some_and(is_lost))
    }

    /// A decision notes in the cluster's memory that its change was proposed, so the agenda decides only while it may propose.
    fn pop_due(&mut self, decided: usize) -> Option<ClusterId> {
        let allowed = match self.proposals.count() {
            0..ORDINARY_PROPOSALS_MAX => usize::MAX,
            ORDINARY_PROPOSALS_MAX..PROPOSALS_MAX => 1,
            _ => 0,
        };
        let mut queues = [&mut self.urgent, &mut self.ordinary, &mut self.urgent_reviews, &mut self.reviews];
        let now = self.observed.now;
        let heads = queues.iter().take(allowed).enumerate().filter_map(|(rank, queue)| Some((queue.next()?, rank)));
        let starved = heads.min().filter(|(due, _)| decided == 0 && now >= *due + STARVED_AFTER);
        let first = starved.map_or(0, |(_, rank)| rank);
        let id = queues.iter_mut().take(allowed).skip(first).find_map(|queue| queue.pop_due(now))?;
        queues.iter_mut().for_each(|queue| queue.remove(id));
        Some(id)
    }

    fn forget(&mut self, id: ClusterId) {
        self.memories.remove(&id);
        self.findings.remove(&id);
        self.proposals.forget(id);
    }

    fn decide(&mut self, cluster: &ClusterRecord, turn: &mut Turn) {
        let (id, now) = (cluster.id, self.observed.now);
        let memory = self.memories.entry(id).or_default();
        let Plan { change, ended, findings, wake_at } = decide(cluster, &self.observed, &self.policy, memory);
        turn.decisions += 1;
        self.note_findings(id, findings, turn);
        if let Some(at) = wake_at {
            // A time in the past would give this cluster the whole turn.
            self.mark(id, at.max(now + Duration::from_millis(1)));
        }
        let pause = |clusters: usize| REVIEW_PAUSE_PER_CLUSTER * u32::try_from(clusters).unwrap_or(u32::MAX);
        if self.is_urgent(cluster) {
            self.urgent_reviews.set(id, now + pause(self.urgent_reviews.len()).max(URGENT_REVIEW_PAUSE_MIN));
        } else {
            self.reviews.set(id, now + pause(self.record.clusters.len()).max(REVIEW_PAUSE_MIN));
        }
        let command = match (change, ended) {
            (Some(change), _) => self.try_change(cluster, change),
            (None, Some((operation, failure))) => {
                self.try_propose(id, |at| Command::EndOperation { at, operation, failure: failure.clone() })
            }
            (None, None) => None,
        };
        turn.proposals.extend(command.map(|command| (id, command)));
    }

    fn try_change(&mut self, cluster: &ClusterRecord, change: ClusterChange) -> Option<Command> {
        let (id, revision) = (cluster.id, cluster.revision);
        let plain =
            self.try_propose(id, |at| Command::ChangeCluster { at, cluster: id, revision, change: change.clone() })?;
        Some(
            match evidence_for(&change, cluster, &self.observed, &self.policy)
                .filter(|_| self.record.has_format(CONSOLE))
            {
                Some(evidence) => {
                    Command::ChangeLeader { at: self.observed.wall, cluster: id, revision, change, evidence }
                }
                None => plain,
            },
        )
    }

    fn try_propose(&mut self, id: ClusterId, command: impl Fn(WallTime) -> Command) -> Option<Command> {
        let begun = self.proposals.try_begin(id, command(WallTime::default()), self.observed.now);
        begun.map_err(|until| self.mark(id, until)).ok()?;
        Some(command(self.observed.wall))
    }

    fn note_findings(&mut self, id: ClusterId, findings: Vec<Finding>, turn: &mut Turn) {
        let known = self.findings.get(&id).map_or(&[][..], Vec::as_slice);
        if known == findings {
            return;
        }
        let new = findings.iter().filter(|finding| known.iter().all(|held| held.code != finding.code));
        turn.appeared.extend(new.map(|finding| (id, finding.clone())));
        if findings.is_empty() {
            self.findings.remove(&id);
        } else {
            self.findings.insert(id, findings);
        }
    }

    /// Decides about every running upgrade at each turn, because clients wait for its steps.
    fn decide_upgrades(&mut self, record: &Record, turn: &mut Turn) {
        self.has_news_for_upgrades = false;
        if !self.has_upgrades {
            return;
        }
        for upgrade in record.running_upgrades() {
            let involved = upgrade.copy.into_iter().chain([upgrade.of]);
            if let Some(id) = involved.filter(|id| record.clusters.contains_key(id)).min()
                && !self.proposals.is_in_flight(id)
                && let Some(change) = decide_upgrade(record, upgrade, &self.observed, &self.policy)
            {
                let command = |at| Command::Upgrade { at, operation: upgrade.operation, change: change.clone() };
                turn.proposals.extend(self.try_propose(id, command).map(|command| (id, command)));
            }
        }
    }
}

#[cfg(test)]
mod tests;
