//! Takes one step of rebalancing at a time, for the clusters whose specs allow that.

use super::runner::{Chore, InPause, Next};
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_api::backend::Rejected;
use pgstead_core::{BusyNodes, Rebalancer};
use pgstead_types::OperationId;
use pgstead_types::rebalance::{Relief, ShareChange};
use pgstead_types::record::{self, ClusterChange, OperationState, Record};
use std::time::Duration;
use uuid::Uuid;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Rebalancing {
    busy: BusyNodes,
    last: Option<OperationId>,
}

#[async_trait]
impl Chore for Rebalancing {
    fn in_pause() -> InPause {
        InPause::Stops
    }

    fn has_work(record: &Record) -> bool {
        record.has_chore(record::Chore::Rebalance)
    }

    async fn step(&mut self, node: &NodeBackend, _: Uuid) -> Option<Next> {
        let (record, observed) = (node.consensus.record(), node.observed_now().ok()?);
        let is_due = Rebalancer { record: &record, observed: &observed, policy: &node.policy }.sample(&mut self.busy);
        let last = self.last.and_then(|id| record.operations.get(&id));
        if is_due && last.is_none_or(|last| last.state != OperationState::Running) {
            match take_first_step(node, &self.busy).await {
                Ok(begun) => self.last = begun,
                Err(why) => tracing::warn!(%why, "cannot rebalance now"),
            }
        }
        Some(Next::after(SAMPLE_INTERVAL))
    }
}

async fn take_first_step(node: &NodeBackend, busy: &BusyNodes) -> Result<Option<OperationId>, Rejected> {
    let record = node.consensus.record();
    let Some(step) = node.planned_rebalance(Some(busy)).await?.steps.first().copied() else { return Ok(None) };
    let Some(revision) = record.clusters.get(&step.cluster).map(|cluster| cluster.revision) else {
        return Ok(None);
    };
    let operation = match step.action {
        Relief::Move(member) => {
            node.begin_move(step.cluster, member, Some(step.to.node), Some(revision)).await?.operation
        }
        Relief::SwitchOver(to) => {
            let operation = OperationId::from_uuid(Uuid::now_v7());
            node.change(step.cluster, Some(revision), ClusterChange::RequestSwitchover { operation, to }).await?;
            operation
        }
    };
    let [from, to] = [step.from, step.to].map(|ShareChange { node, before_percent, after_percent }| {
        let name = record.nodes.get(&node).map_or("?", |held| held.name.as_str());
        format!("{name} from {before_percent}% to {after_percent}%")
    });
    let why = format!("operation {operation} is to change the dominant share of {from}, and of {to}");
    if let Err(why) = node.change(step.cluster, None, ClusterChange::NoteRebalanced { why }).await {
        tracing::warn!(%why, %operation, "cannot record the reason for a step of rebalancing");
    }
    Ok(Some(operation))
}
