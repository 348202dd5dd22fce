//! Plans rebalancing for an operator, and takes one step at a time for the clusters whose specs allow that.

use super::node_backend::NodeBackend;
use crate::tasks;
use pgstead_api::backend::Rejected;
use pgstead_core::{BusyNodes, Rebalancer};
use pgstead_types::rebalance::{RebalancePlan, RebalanceStep, Relief, ShareChange};
use pgstead_types::record::{ClusterChange, OperationState};
use pgstead_types::{ClusterId, OperationId};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use uuid::Uuid;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
/// How often a plan is made, if leaders turn out to have unlogged rows or long transactions.
const PLANS_MAX: usize = 4;

impl NodeBackend {
    /// Runs until `stop`. It acts only on the controller.
    pub async fn run_rebalancing(self, mut stop: watch::Receiver<bool>) {
        let (mut busy, mut last) = (BusyNodes::default(), None);
        loop {
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                () = tokio::time::sleep(SAMPLE_INTERVAL) => {}
            }
            let (record, Ok(observed)) = (self.consensus.record(), self.observed_now()) else { continue };
            let is_used = record.clusters.values().any(|held| held.spec.rebalance);
            let is_due =
                is_used && Rebalancer { record: &record, observed: &observed, policy: &self.policy }.sample(&mut busy);
            let is_running =
                |id: OperationId| record.operations.get(&id).is_some_and(|held| held.state == OperationState::Running);
            if is_due && !last.is_some_and(is_running) {
                match self.take_first_step(&busy).await {
                    Ok(begun) => last = begun,
                    Err(why) => tracing::warn!(%why, "cannot rebalance now"),
                }
            }
        }
    }

    /// Only a leader's Postgres knows its unlogged rows. So each planned switchover is checked there, and its cluster is skipped if it fails.
    pub(crate) async fn planned_rebalance(&self, automatic: Option<&BusyNodes>) -> Result<RebalancePlan, Rejected> {
        self.await_first_reports().await;
        let (mut plan, mut skipped) = (RebalancePlan::default(), BTreeMap::new());
        for _ in 0..PLANS_MAX {
            let (record, observed, policy) = (self.consensus.record(), self.observed_now()?, self.policy);
            let (busy, known) = (automatic.cloned(), skipped.clone());
            let planning = move || {
                Rebalancer { record: &record, observed: &observed, policy: &policy }.plan(busy.as_ref(), &known)
            };
            plan =
                tasks::spawn_blocking(planning).await.map_err(|error| Rejected::Internal { why: error.to_string() })?;
            let checks: Vec<_> = plan.steps.iter().map(|step| self.harm_of(*step)).collect();
            let harms = futures::future::join_all(checks).await;
            let Some(first) = harms.iter().position(Option::is_some) else { break };
            // The later steps may count on the room that this one would have made.
            plan.steps.truncate(first);
            skipped.extend(harms.into_iter().flatten());
        }
        Ok(plan)
    }

    async fn harm_of(&self, step: RebalanceStep) -> Option<(ClusterId, String)> {
        let Relief::SwitchOver(to) = step.action else { return None };
        let checked = async { self.check_harmless(&self.cluster(step.cluster)?, to).await };
        checked.await.err().map(|why| (step.cluster, why.to_string()))
    }

    async fn take_first_step(&self, busy: &BusyNodes) -> Result<Option<OperationId>, Rejected> {
        let record = self.consensus.record();
        let Some(step) = self.planned_rebalance(Some(busy)).await?.steps.first().copied() else { return Ok(None) };
        let Some(revision) = record.clusters.get(&step.cluster).map(|cluster| cluster.revision) else {
            return Ok(None);
        };
        let operation = match step.action {
            Relief::Move(member) => {
                self.begin_move(step.cluster, member, Some(step.to.node), Some(revision)).await?.operation
            }
            Relief::SwitchOver(to) => {
                let operation = OperationId::from_uuid(Uuid::now_v7());
                self.change(step.cluster, Some(revision), ClusterChange::RequestSwitchover { operation, to }).await?;
                operation
            }
        };
        let [from, to] = [step.from, step.to].map(|ShareChange { node, before_percent, after_percent }| {
            let name = record.nodes.get(&node).map_or("?", |held| held.name.as_str());
            format!("{name} from {before_percent}% to {after_percent}%")
        });
        let why = format!("operation {operation} is to change the dominant share of {from}, and of {to}");
        if let Err(why) = self.change(step.cluster, None, ClusterChange::NoteRebalanced { why }).await {
            tracing::warn!(%why, %operation, "cannot record the reason for a step of rebalancing");
        }
        Ok(Some(operation))
    }
}
