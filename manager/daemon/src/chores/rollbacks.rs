//! Carries out pending rollbacks, and reports the clusters that are kept aside.

use super::runner::{Chore, InPause, Next};
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_core::{CLIENT_HOLD_MAX, Observed, RollbackStep, decide_rollback};
use pgstead_types::record::{ClusterRecord, Command, Record};
use pgstead_types::{ClusterId, Finding, FindingCode, Tick, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

/// How often a pending rollback is checked while its fork is being built, which takes at least seconds.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How often a pending rollback is checked while clients wait for the replacement.
const CHECK_INTERVAL_SHORT: Duration = Duration::from_millis(25);

#[derive(Default)]
pub struct Rollbacks {
    /// By the id of the replacing cluster: when this controller first saw that the old cluster had stopped accepting clients.
    closed: BTreeMap<ClusterId, Tick>,
}

#[async_trait]
impl Chore for Rollbacks {
    fn in_pause() -> InPause {
        InPause::GoesOn
    }

    fn has_work(record: &Record) -> bool {
        record.has_pending_rollbacks()
    }

    fn findings(_: &NodeBackend, record: &Record, _: &Observed) -> Vec<Finding> {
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

    async fn step(&mut self, node: &NodeBackend, _: Uuid) -> Option<Next> {
        let (record, view) = (node.consensus.record(), node.controller.view()?);
        let (mut findings, mut wait) = (Vec::new(), CHECK_INTERVAL);
        self.closed.retain(|taker, _| are_clients_held(&record, *taker));
        for taker in record.paired_clusters() {
            let closed =
                are_clients_held(&record, taker.id).then(|| *self.closed.entry(taker.id).or_insert_with(Tick::now));
            if closed.is_some() {
                wait = CHECK_INTERVAL_SHORT;
            }
            let at = WallTime::now();
            let proposed = match decide_rollback(&record, taker.id, &view.observed, &node.policy) {
                None => continue,
                Some(RollbackStep::Wait(finding)) => {
                    let late = closed.is_some_and(|closed| Tick::now().since(closed) >= CLIENT_HOLD_MAX);
                    let why = finding.message.clone();
                    findings.push(finding);
                    // Clients wait while the old cluster is being replaced. If they have waited too long, abandon the rollback so that
                    // the old cluster serves them again.
                    let Some(place) = taker.takes_place.as_ref().filter(|_| late) else { continue };
                    tracing::warn!(cluster = %taker.id, why, "a rollback was abandoned");
                    let change =
                        record.rollback_abandonment(taker, place.operation, format!("it took too long: {why}"));
                    Command::ChangeCluster { at, cluster: taker.id, revision: taker.revision, change }
                }
                Some(RollbackStep::Change { cluster, revision, change }) => {
                    Command::ChangeCluster { at, cluster, revision, change }
                }
                Some(RollbackStep::Take { cluster, revision, of_revision }) => {
                    Command::TakePlace { at, cluster, revision, of_revision }
                }
            };
            // Check the rollback again soon, whatever the outcome of the proposed change to the record.
            wait = CHECK_INTERVAL_SHORT;
            if let Err(why) = node.propose(proposed).await {
                tracing::warn!(cluster = %taker.id, ?why, "a cluster cannot replace another one yet");
                wait = CHECK_INTERVAL;
                let text = format!("the replacement of one cluster by another could not be recorded: {why}");
                findings.push(Finding::info(FindingCode::PlaceNotTakenYet, text).on_cluster(taker.id));
            }
        }
        Some(Next::after(wait).with(findings))
    }
}

/// Returns whether a rollback is already making clients wait: the old cluster, which `taker` is to replace, has stopped accepting them.
fn are_clients_held(record: &Record, taker: ClusterId) -> bool {
    let of = |held: &ClusterRecord| held.takes_place.as_ref().map(|place| place.of);
    let of = record.clusters.get(&taker).and_then(of).and_then(|of| record.clusters.get(&of));
    of.is_some_and(|of| of.aside.is_some_and(|aside| aside.to == taker))
}
