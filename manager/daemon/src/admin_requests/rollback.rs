//! Rolls a cluster back to a snapshot: a fork of the snapshot is created and then replaces the cluster.
//! The record says which cluster the fork replaces, and the current controller carries out the replacement.

use super::forking::Becomes;
use super::in_progress::rollbacks::Waits;
use super::node_backend::NodeBackend;
use pgstead_api::backend::{Accepted, ForkAsked, ForkOf, Rejected, RollBackAsked};
use pgstead_core::{CLIENT_HOLD_MAX, RollbackStep, decide_rollback};
use pgstead_types::record::{ClusterChange, ClusterRecord, Command, Record};
use pgstead_types::{ClusterId, Finding, OperationId, Tick, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use uuid::Uuid;

/// How often a pending rollback is checked while its fork is being built, which takes at least seconds.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How often a pending rollback is checked while clients wait for the replacement.
const CHECK_INTERVAL_SHORT: Duration = Duration::from_millis(25);
/// A rollback to a snapshot that expires within this time is refused, because the snapshot's node may remove it before learning of the
/// rollback.
const EXPIRES_SOON: Duration = Duration::from_secs(60);

impl NodeBackend {
    pub(crate) async fn begin_rollback(&self, cluster: ClusterId, asked: RollBackAsked) -> Result<Accepted, Rejected> {
        let (record, held) = (self.consensus.record(), self.cluster(cluster)?);
        let name = &held.spec.name;
        let operation = OperationId::from_uuid(Uuid::now_v7());
        match asked {
            RollBackAsked::To { node, snapshot, keep_as } => {
                // Refuse to roll back to a snapshot that expires soon, because its node may remove it before the rollback uses it.
                let soon = WallTime::now().plus(EXPIRES_SOON);
                if let Some(expires) = snapshot.expires.filter(|expires| *expires < soon) {
                    return Err(Rejected::Conflict {
                        why: format!(
                            "that snapshot expires at {expires}, too soon to roll back to it; choose another one"
                        ),
                    });
                }
                let fork = ForkAsked {
                    id: None,
                    name: free_name(&record, name, "rollback")?,
                    members: held.spec.members,
                    of: ForkOf::Snapshot(node, snapshot),
                    keeps_passwords: true,
                    // A rollback keeps Postgres' system identifier, so that consumers of logical slots can continue on the new cluster as
                    // after a switchover.
                    renumbered: false,
                    at: None,
                };
                let kept_as = keep_as.map_or_else(|| free_name(&record, name, "kept"), Ok)?;
                self.make_fork(cluster, fork, Becomes::Source { operation, kept_as }).await?;
                Ok(Accepted { operation, cluster })
            }
            RollBackAsked::Undo { keep_as } => {
                let Some(aside) = record.kept_aside_by(cluster) else {
                    return Err(Rejected::Conflict {
                        why: format!(
                            "nothing is kept aside that {name} has taken the place of; there is nothing to undo"
                        ),
                    });
                };
                let kept_as = keep_as.map_or_else(|| free_name(&record, name, "undone"), Ok)?;
                self.change(aside.id, None, ClusterChange::TakeBackPlace { operation, kept_as }).await?;
                Ok(Accepted { operation, cluster: aside.id })
            }
        }
    }

    pub(crate) async fn take_back_rollback(&self, cluster: ClusterId) -> Result<Accepted, Rejected> {
        let (record, held) = (self.consensus.record(), self.cluster(cluster)?);
        let Some((taker, place)) = record.pending_rollback_of(cluster) else {
            let name = &held.spec.name;
            let undo = match record.kept_aside_by(cluster) {
                Some(_) => format!("; the last one is done, and `pgstead cluster rollback {name} --undo` undoes it"),
                None => String::new(),
            };
            return Err(Rejected::Conflict { why: format!("no rollback of {name} is under way{undo}") });
        };
        let operation = place.operation;
        pgstead_api::audit::context::will_accept(operation, cluster);
        self.change(taker.id, None, abandon(taker, operation, "it was cancelled".to_string())).await?;
        Ok(Accepted { operation, cluster })
    }

    /// Carries out pending rollbacks until `stop`. It acts only while this node is the controller.
    pub async fn run_rollbacks(self, mut stop: watch::Receiver<bool>) {
        let mut record = self.consensus.watch_record();
        loop {
            let wait = self.advance_rollbacks().await;
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                changed = record.wait_until(|record| record.has_pending_rollbacks()), if wait.is_none() => if changed.is_err() { return },
                () = tokio::time::sleep(wait.unwrap_or(CHECK_INTERVAL)), if wait.is_some() => {}
            }
        }
    }

    /// Advances each pending rollback by one step. Returns the time until the next check, or `None` if no rollback is pending.
    async fn advance_rollbacks(&self) -> Option<Duration> {
        let record = self.consensus.record();
        let mut waits = BTreeMap::new();
        if !record.has_pending_rollbacks() {
            self.rollbacks.set(waits);
            return None;
        }
        let mut wait = CHECK_INTERVAL;
        if let Some(view) = self.controller.view() {
            for cluster in &Vec::from_iter(record.paired_clusters().map(|cluster| cluster.id)) {
                let closed = are_clients_held(&record, *cluster)
                    .then(|| self.rollbacks.closed_since(*cluster).unwrap_or_else(Tick::now));
                if closed.is_some() {
                    wait = CHECK_INTERVAL_SHORT;
                }
                let proposed = match decide_rollback(&record, *cluster, &view.observed, &self.policy) {
                    None => continue,
                    Some(RollbackStep::Wait(finding)) => {
                        let late = closed.is_some_and(|closed| Tick::now().since(closed) >= CLIENT_HOLD_MAX);
                        let why = finding.message.clone();
                        waits.insert(*cluster, Waits { finding, closed });
                        // Clients wait while the old cluster is being replaced. If they have waited too long, abandon the rollback so that
                        // the old cluster serves them again.
                        let Some(held) = record.clusters.get(cluster).filter(|_| late) else { continue };
                        let Some(place) = &held.takes_place else { continue };
                        tracing::warn!(%cluster, why, "a rollback was abandoned");
                        let change = abandon(held, place.operation, format!("it took too long: {why}"));
                        let (cluster, revision) = (*cluster, held.revision);
                        Command::ChangeCluster { at: WallTime::now(), cluster, revision, change }
                    }
                    Some(RollbackStep::Change { cluster, revision, change }) => {
                        Command::ChangeCluster { at: WallTime::now(), cluster, revision, change }
                    }
                    Some(RollbackStep::Take { cluster, revision, of_revision }) => {
                        Command::TakePlace { at: WallTime::now(), cluster, revision, of_revision }
                    }
                };
                // Check the rollback again soon, whatever the outcome of the proposed change to the record.
                wait = CHECK_INTERVAL_SHORT;
                if let Err(why) = self.propose(proposed).await {
                    tracing::warn!(%cluster, ?why, "a cluster cannot replace another one yet");
                    wait = CHECK_INTERVAL;
                    let text = format!("the replacement of one cluster by another could not be recorded: {why}");
                    let finding = Finding::info("place_not_taken_yet", text).on_cluster(*cluster);
                    waits.insert(*cluster, Waits { finding, closed });
                }
            }
        }
        self.rollbacks.set(waits);
        Some(wait)
    }
}

/// Returns whether a rollback is already making clients wait: the old cluster, which `taker` is to replace, has stopped accepting them.
fn are_clients_held(record: &Record, taker: ClusterId) -> bool {
    let of = |held: &ClusterRecord| held.takes_place.as_ref().map(|place| place.of);
    let of = record.clusters.get(&taker).and_then(of).and_then(|of| record.clusters.get(&of));
    of.is_some_and(|of| of.aside.is_some_and(|aside| aside.to == taker))
}

/// Returns the change that abandons a rollback and readmits the old cluster's clients. If the replacement (`taker`) is a new fork, it is
/// deleted. If it is a cluster that an earlier rollback kept aside, it stays kept aside.
fn abandon(taker: &ClusterRecord, operation: OperationId, why: String) -> ClusterChange {
    match taker.aside {
        Some(_) => ClusterChange::CancelPlace { operation, why },
        None => ClusterChange::RequestDelete { operation: OperationId::from_uuid(Uuid::now_v7()) },
    }
}

pub(crate) fn free_name(record: &Record, of: &str, what: &str) -> Result<String, Rejected> {
    Ok(record.free_name(of, what)?)
}
