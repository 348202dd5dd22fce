//! Carries out pending rollbacks, and reports the clusters that are kept aside.

use super::job::{Job, Outcome};
use super::round::{Decider, Level, Round, Seen};
use crate::situations::rollback::{CLIENT_HOLD_MAX, RollbackStep, decide_rollback};
use pgstead_types::record::{ClusterRecord, Command, Record};
use pgstead_types::{ClusterId, Finding, FindingCode, Tick};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// How often a pending rollback is checked while its fork is being built, which takes at least seconds.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How often a pending rollback is checked while clients wait for the replacement.
const CHECK_INTERVAL_SHORT: Duration = Duration::from_millis(25);

#[derive(Default)]
pub struct Rollbacks {
    /// By the id of the replacing cluster: when this controller first saw that the old cluster had stopped accepting clients.
    closed: BTreeMap<ClusterId, Tick>,
    /// The rest of this round: each replacing cluster, with its next entry.
    left: VecDeque<(ClusterId, Option<Command>)>,
    /// The replacing cluster whose entry is being proposed.
    taker: ClusterId,
}

impl Decider for Rollbacks {
    fn decide(&mut self, seen: Seen<'_>) -> Option<Round> {
        let mut round = Round::every(CHECK_INTERVAL);
        self.closed.retain(|taker, _| are_clients_held(seen.record, *taker));
        let takers = seen.record.paired_clusters();
        self.left = takers.map(|taker| (taker.id, self.decide_entry(seen, taker, &mut round))).collect();
        self.propose_next(&mut round);
        Some(round)
    }

    fn on_outcome(&mut self, _: Seen<'_>, _: Job, outcome: Outcome, round: &mut Round) {
        round.wait = if outcome.is_ok() { CHECK_INTERVAL_SHORT } else { CHECK_INTERVAL };
        if let Err(why) = outcome {
            let taker = self.taker;
            round.note(Level::Warn, format!("a cluster cannot replace another one yet cluster={taker} why={why}"));
            let text = format!("the replacement of one cluster by another could not be recorded: {why}");
            round.findings.push(Finding::info(FindingCode::PlaceNotTakenYet, text).on_cluster(taker));
        }
        self.propose_next(round);
    }
}

impl Rollbacks {
    fn decide_entry(&mut self, seen: Seen<'_>, taker: &ClusterRecord, round: &mut Round) -> Option<Command> {
        let (record, now, at) = (seen.record, seen.observed.now, seen.observed.wall);
        let closed = are_clients_held(record, taker.id).then(|| *self.closed.entry(taker.id).or_insert(now));
        Some(match decide_rollback(record, taker.id, seen.observed, seen.policy)? {
            RollbackStep::Wait(finding) => {
                let late = closed.is_some_and(|closed| now.since(closed) >= CLIENT_HOLD_MAX);
                let why = finding.message.clone();
                round.findings.push(finding);
                // Clients wait while the old cluster is being replaced. If they have waited too long, abandon the rollback so that
                // the old cluster serves them again.
                let place = taker.takes_place.as_ref().filter(|_| late)?;
                round.note(Level::Warn, format!("a rollback was abandoned cluster={} why={why:?}", taker.id));
                let change = record.rollback_abandonment(taker, place.operation, format!("it took too long: {why}"));
                Command::ChangeCluster { at, cluster: taker.id, revision: taker.revision, change }
            }
            RollbackStep::Change { cluster, revision, change } => {
                Command::ChangeCluster { at, cluster, revision, change }
            }
            RollbackStep::Take { cluster, revision, of_revision } => {
                Command::TakePlace { at, cluster, revision, of_revision }
            }
        })
    }

    fn propose_next(&mut self, round: &mut Round) {
        while let Some((taker, entry)) = self.left.pop_front() {
            if self.closed.contains_key(&taker) {
                round.wait = CHECK_INTERVAL_SHORT;
            }
            if let Some(command) = entry {
                self.taker = taker;
                return round.push(Job::Propose(command));
            }
        }
    }
}

/// Returns whether a rollback is already making clients wait: the old cluster, which `taker` is to replace, has stopped accepting them.
fn are_clients_held(record: &Record, taker: ClusterId) -> bool {
    let of = |held: &ClusterRecord| held.takes_place.as_ref().map(|place| place.of);
    let of = record.clusters.get(&taker).and_then(of).and_then(|of| record.clusters.get(&of));
    of.is_some_and(|of| of.aside.is_some_and(|aside| aside.to == taker))
}

/// The clusters that accept no clients, because another cluster has taken their place.
pub fn kept_aside_findings(record: &Record) -> Vec<Finding> {
    let kept = record.paired_clusters().filter_map(|cluster| {
        let to = record.clusters.get(&cluster.aside?.to)?;
        let (name, by) = (&cluster.spec.name, &to.spec.name);
        let text = match record.pending_rollback_of(cluster.id) {
            Some(_) => format!("{name} accepts no clients: {by} is replacing it"),
            None if let Some(link) = record.links_of(cluster.id).next() => {
                format!(
                    "{name} accepts no clients: {by} has taken its place. It runs until the link {} is removed",
                    link.name
                )
            }
            None if cluster.is_kept_by_upgrade() && to.aside.is_none() => format!(
                "{name} is stopped and kept: {by} has taken its place. `pgstead cluster upgrade {by} --undo` \
                 swaps them back; `pgstead cluster delete {name} --purge` removes it"
            ),
            None if to.aside.is_some() => format!(
                "{name} is kept aside and accepts no clients: {by} has taken its place, and is now kept aside \
                 too. `pgstead cluster delete {name} --purge` removes it"
            ),
            None => format!(
                "{name} is kept aside and accepts no clients: {by} has taken its place. `pgstead cluster \
                 rollback {by} --undo` swaps them back; `pgstead cluster delete {name} --purge` removes it"
            ),
        };
        Some(Finding::info(FindingCode::KeptAside, text).on_cluster(cluster.id))
    });
    kept.collect()
}
