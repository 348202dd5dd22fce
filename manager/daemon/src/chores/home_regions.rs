//! Starts the moves and switchovers that `leader_regions` and `members_in` ask for. The controller's `decide_regions` chooses them.

use super::runner::{Chore, InPause, Next};
use crate::admin_requests::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_api::backend::Rejected;
use pgstead_core::{RegionMemory, RegionStep, decide_regions};
use pgstead_types::record::{self, ClusterChange, ClusterRecord, Record, Refusal};
use pgstead_types::{ClusterId, OperationId, Tick, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use uuid::Uuid;

/// A lost region or a broken line takes longer than this to show in the reports, so no such break in a stream is missed.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The interval grows with the watched clusters, to 2 s for 10,000.
const INTERVAL_PER_CLUSTER: Duration = Duration::from_micros(200);

/// The state of one cluster that has regions in its spec.
#[derive(Default)]
struct Watched {
    memory: RegionMemory,
    /// The attempt at a step, while it runs. It may wait for seconds, and other clusters are watched meanwhile.
    attempt: JoinSet<(RegionStep, Result<(), Rejected>)>,
}

#[derive(Default)]
pub struct HomeRegions(BTreeMap<ClusterId, Watched>);

#[async_trait]
impl Chore for HomeRegions {
    fn in_pause() -> InPause {
        InPause::AsksTable
    }

    fn has_work(record: &Record) -> bool {
        record.has_chore(record::Chore::HomeRegions)
    }

    async fn step(&mut self, node: &NodeBackend, _: Uuid) -> Option<Next> {
        let record = node.consensus.record();
        // An older view lacks the record's newest nodes. The controller's loop catches up at once.
        let view = node.controller.view().filter(|view| view.observed.revision >= record.revision)?;
        self.0.retain(|id, _| record.clusters.get(id).is_some_and(|held| held.has_placement_work()));
        let mut findings = Vec::new();
        for cluster in record.clusters_with_chore(record::Chore::HomeRegions) {
            let Watched { memory, attempt } = self.0.entry(cluster.id).or_default();
            match attempt.try_join_next() {
                Some(Ok((step, Ok(())))) => {
                    tracing::info!(cluster = %cluster.spec.name, ?step, "a step towards the spec's regions has begun");
                    memory.note_begun(step, Tick::now());
                }
                // The cluster has changed since the decision, or another node is the controller. The next decision follows below.
                Some(Ok((_, Err(Rejected::Refused(Refusal::StaleRevision { .. }) | Rejected::NotController)))) => {}
                Some(Ok((step, Err(why)))) => memory.note_refused(step, why.to_string(), Tick::now()),
                Some(Err(_)) | None => {}
            }
            let plan = decide_regions(&record, cluster, &view.observed, &node.policy, memory);
            findings.extend(plan.findings);
            if let Some(step) = plan.step.filter(|_| attempt.is_empty()) {
                let (node, cluster) = (node.clone(), cluster.clone());
                attempt.spawn(async move { (step, begin(&node, &cluster, step).await) });
            }
        }
        let interval = CHECK_INTERVAL.max(INTERVAL_PER_CLUSTER * u32::try_from(self.0.len()).unwrap_or(0));
        Some(Next::after(interval).with(findings))
    }
}

/// Records the step, unless the cluster has changed since the step was chosen.
async fn begin(node: &NodeBackend, cluster: &ClusterRecord, step: RegionStep) -> Result<(), Rejected> {
    let (operation, revision) = (OperationId::from_uuid(Uuid::now_v7()), Some(cluster.revision));
    let change = match step {
        RegionStep::Move(member) => return node.begin_move(cluster.id, member, None, revision).await.map(drop),
        RegionStep::HandOver(to) => ClusterChange::RequestSwitchover { operation, to },
        RegionStep::ReturnHome(to) => ClusterChange::ReturnHome { at: WallTime::now(), operation, to },
    };
    node.check_harmless(cluster, step.member()).await?;
    node.change(cluster.id, revision, change).await
}
