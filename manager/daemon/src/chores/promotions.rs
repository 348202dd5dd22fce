//! Drives one pending promotion: asks the source, lets `core` decide, and records the result.

use super::runner::{Chore, InPause, Next};
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_api::imports::ImportService;
use pgstead_core::Cutover;
use pgstead_types::record::{Lifecycle, Promotion, Record, SourceChange};
use pgstead_types::{ClusterId, Finding, FindingCode, Position};
use std::time::Duration;
use uuid::Uuid;

/// How often the controller's view is read. Clients cannot write while a shutdown checkpoint waits to be noticed.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// The longest pause between two rounds of logins to the source.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// The cluster's revision, the source's shutdown checkpoint, and whether the new leader takes clients.
type Progress = Option<(u64, Option<Position>, bool)>;

#[derive(Default)]
pub struct Promoting {
    before: Progress,
    wait: Duration,
}

#[async_trait]
impl Chore for Promoting {
    fn in_pause() -> InPause {
        InPause::GoesOn
    }

    fn subjects(record: &Record) -> Vec<Uuid> {
        record.promotions.keys().map(|id| id.as_uuid()).collect()
    }

    async fn step(&mut self, node: &NodeBackend, id: Uuid) -> Option<Next> {
        let id = ClusterId::from_uuid(id);
        let (promotion, now) = (*node.consensus.record().promotions.get(&id)?, progress(node, id));
        // The source closes its port shortly after its checkpoint has arrived, so the rounds are frequent at first.
        self.wait = if now == self.before { (self.wait * 3 / 2).clamp(LOOK_EVERY, ASK_EVERY) } else { LOOK_EVERY };
        self.before = now;
        let mut findings = Vec::new();
        match next_change(node, id, &promotion).await {
            Ok(change) => {
                if let Err(why) = node.change_source(id, change).await {
                    tracing::info!(cluster = %id, %why, "a step of the promotion was not recorded");
                }
            }
            Err(why) => findings.extend(why.map(|why| {
                Finding::info(FindingCode::PromotionWaits, format!("the promotion waits: {why}")).on_cluster(id)
            })),
        }
        let node = node.clone();
        Some(Next::after(self.wait).with(findings).or_when(Box::pin(async move {
            while progress(&node, id) == now {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        })))
    }
}

fn progress(node: &NodeBackend, id: ClusterId) -> Progress {
    with_cutover(node, id, |now| (now.cluster.revision, now.checkpoint(), now.is_open()))
}

/// The error means to wait. It has a reason unless the election is running, which has its own findings.
async fn next_change(node: &NodeBackend, id: ClusterId, promotion: &Promotion) -> Result<SourceChange, Option<String>> {
    let end = |failure| SourceChange::EndPromotion { operation: promotion.operation, failure };
    let Some(cluster) = node.cluster(id).ok().filter(|cluster| cluster.lifecycle == Lifecycle::Active) else {
        return Ok(end(Some("the cluster was deleted".to_string())));
    };
    if cluster.following.is_none() {
        let is_over = cluster.seal.is_some() || with_cutover(node, id, |now| now.is_open()) == Some(true);
        return if is_over { Ok(end(None)) } else { Err(None) };
    }
    let asked_at = with_cutover(node, id, |now| now.checkpoint()).flatten();
    let source = node.observe_source(&cluster).await;
    let view = node.controller.view().ok_or(None)?;
    // The decision names the revision from before the questions, so the record refuses it if the source's address has changed.
    let cutover = Cutover { cluster: &cluster, observed: &view.observed, policy: &node.policy };
    cutover.decide(promotion, asked_at, &source).map_err(Some)
}

fn with_cutover<T>(node: &NodeBackend, id: ClusterId, read: impl FnOnce(Cutover<'_>) -> T) -> Option<T> {
    let (record, view) = (node.consensus.record(), node.controller.view()?);
    Some(read(Cutover { cluster: record.clusters.get(&id)?, observed: &view.observed, policy: &node.policy }))
}
