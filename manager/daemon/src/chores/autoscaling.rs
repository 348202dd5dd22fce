//! Runs the rounds of the autoscaler, and records their steps. The API shares the autoscaler, to explain it and to post figures.

use super::runner::{Chore, InPause, Next};
use crate::admin_requests::node_backend::NodeBackend;
use crate::tasks;
use async_trait::async_trait;
use pgstead_core::{Autoscaler, ScalingRound};
use pgstead_types::record::{ClusterChange, Command, FLEET, Record};
use pgstead_types::{Tick, WallTime};
use std::time::Duration;
use uuid::Uuid;

/// Nodes measure no more often.
const INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The nodes of a large deployment report their usage no more often.
const INTERVAL_MAX: Duration = Duration::from_secs(20);
/// Rounds become rarer with the number of clusters, so that they take a small and constant share of a core.
const INTERVAL_PER_CLUSTER: Duration = Duration::from_millis(5);
/// A round proposes for at most this long. The next round decides again on the steps that are left, with newer figures.
const PROPOSING_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Autoscaling;

#[async_trait]
impl Chore for Autoscaling {
    fn in_pause() -> InPause {
        InPause::AsksTable
    }

    fn has_work(record: &Record) -> bool {
        record.has_format(FLEET) && record.count_scaling_clusters() > 0
    }

    async fn step(&mut self, node: &NodeBackend, _: Uuid) -> Option<Next> {
        let (record, view, shared) = (node.consensus.record(), node.controller.view()?, node.autoscaler.clone());
        let count = u32::try_from(record.count_scaling_clusters()).unwrap_or(u32::MAX);
        // A round over thousands of clusters must not hold up the tasks that renew leases.
        let round = tasks::spawn_blocking(move || {
            let mut round = ScalingRound::default();
            shared.send_modify(|scaler| round = scaler.decide(&record, &view.observed, Tick::now(), WallTime::now()));
            round
        });
        let ScalingRound { steps, findings, notices } = round.await.unwrap_or_default();
        let until = Tick::now() + PROPOSING_MAX;
        for (cluster, revision, step) in steps {
            if Tick::now() >= until {
                break;
            }
            // With the revision, a step applies only to the state that it was decided on.
            if let Err(why) = node.change(cluster, Some(revision), ClusterChange::Autoscale { step }).await {
                tracing::info!(%cluster, %why, "a change of size is not recorded; the next round decides again");
            }
        }
        if !notices.is_empty()
            && let Err(why) = node.propose(Command::Notices { at: WallTime::now(), notices }).await
        {
            tracing::info!(%why, "the growth of volumes is not recorded as an event");
        }
        Some(Next::after((INTERVAL_PER_CLUSTER * count).clamp(INTERVAL_MIN, INTERVAL_MAX)).with(findings))
    }

    fn forget(&self, node: &NodeBackend, _: Uuid) {
        node.autoscaler.send_replace(Autoscaler::default());
    }
}
