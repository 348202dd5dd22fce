//! Drives one pending promotion on the controller: asks the source, lets `core` decide, and records the result.

use crate::admin_requests::node_backend::NodeBackend;
use pgstead_api::imports::ImportService;
use pgstead_core::Cutover;
use pgstead_types::record::{Lifecycle, Promotion, SourceChange};
use pgstead_types::{ClusterId, Finding, Tick};
use std::time::Duration;

/// How often the controller's view is read. Clients cannot write while a shutdown checkpoint waits to be noticed.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// The longest pause between two rounds of logins to the source.
const ASK_EVERY: Duration = Duration::from_secs(1);

impl NodeBackend {
    /// Returns when the promotion has ended.
    pub(super) async fn run_promotion(&self, id: ClusterId) {
        let progress = || self.with_cutover(id, |now| (now.cluster.revision, now.checkpoint(), now.is_open()));
        let mut pause = LOOK_EVERY;
        while let Some(promotion) = self.consensus.record().promotions.get(&id).copied() {
            let before = progress();
            let step = self.next_promotion_step(id, &promotion).await;
            let why = step.as_ref().err().cloned().flatten();
            let finding = why.map(|why| Finding::info("promotion_waits", format!("the promotion waits: {why}")));
            self.source_findings.set(id, finding.map(|finding| finding.on_cluster(id)));
            if let Ok(change) = step
                && let Err(why) = self.change_source(id, change).await
            {
                tracing::info!(cluster = %id, %why, "a step of the promotion was not recorded");
            }
            // The source closes its port shortly after its checkpoint has arrived, so the rounds are frequent at first.
            let until = Tick::now() + pause;
            while progress() == before && Tick::now() < until {
                tokio::time::sleep(LOOK_EVERY).await;
            }
            pause = if progress() == before { (pause * 3 / 2).min(ASK_EVERY) } else { LOOK_EVERY };
        }
    }

    /// The error means to wait. It has a reason unless the election is running, which has its own findings.
    async fn next_promotion_step(&self, id: ClusterId, promotion: &Promotion) -> Result<SourceChange, Option<String>> {
        let end = |failure| SourceChange::EndPromotion { operation: promotion.operation, failure };
        let Some(cluster) = self.cluster(id).ok().filter(|cluster| cluster.lifecycle == Lifecycle::Active) else {
            return Ok(end(Some("the cluster was deleted".to_string())));
        };
        if cluster.following.is_none() {
            let is_over = cluster.seal.is_some() || self.with_cutover(id, |now| now.is_open()) == Some(true);
            return if is_over { Ok(end(None)) } else { Err(None) };
        }
        let asked_at = self.with_cutover(id, |now| now.checkpoint()).flatten();
        let source = self.observe_source(&cluster).await;
        let view = self.controller.view().ok_or(None)?;
        // The decision names the revision from before the questions, so the record refuses it if the source's address has changed.
        let cutover = Cutover { cluster: &cluster, observed: &view.observed, policy: &self.policy };
        cutover.decide(promotion, asked_at, &source).map_err(Some)
    }

    fn with_cutover<T>(&self, id: ClusterId, read: impl FnOnce(Cutover<'_>) -> T) -> Option<T> {
        let (record, view) = (self.consensus.record(), self.controller.view()?);
        Some(read(Cutover { cluster: record.clusters.get(&id)?, observed: &view.observed, policy: &self.policy }))
    }
}
