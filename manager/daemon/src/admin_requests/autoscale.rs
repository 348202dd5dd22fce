//! Runs the rounds of the autoscaler on the controller, records their steps, and answers the API's requests about them.

use super::node_backend::NodeBackend;
use crate::tasks;
use async_trait::async_trait;
use pgstead_api::autoscale::AutoscaleService;
use pgstead_api::backend::Rejected;
use pgstead_core::{Autoscaler, ScalingRound};
use pgstead_types::autoscale::{Explanation, Posted};
use pgstead_types::record::{ClusterChange, Command, Record};
use pgstead_types::{ClusterId, Tick, WallTime};
use std::time::Duration;
use tokio::sync::watch;

/// Nodes measure no more often.
const INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The nodes of a large deployment report their usage no more often.
const INTERVAL_MAX: Duration = Duration::from_secs(20);
/// Rounds become rarer with the number of clusters, so that they take a small and constant share of a core.
const INTERVAL_PER_CLUSTER: Duration = Duration::from_millis(5);
/// A round proposes for at most this long. The next round decides again on the steps that are left, with newer figures.
const PROPOSING_MAX: Duration = Duration::from_secs(10);

impl NodeBackend {
    /// Runs until `stop`. It sets no timer while no cluster scales.
    pub async fn run_autoscaling(self, mut stop: watch::Receiver<bool>) {
        let is_used = |record: &Record| record.knows_fleet() && record.count_scaling_clusters() > 0;
        let mut changes = self.consensus.watch_record();
        loop {
            let record = changes.get();
            let (used, count) = (is_used(&record), u32::try_from(record.count_scaling_clusters()).unwrap_or(u32::MAX));
            drop(record);
            let round = self.decide_scaling().await;
            let pause = (INTERVAL_PER_CLUSTER * count).clamp(INTERVAL_MIN, INTERVAL_MAX);
            self.record_scaling(round).await;
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                () = tokio::time::sleep(pause), if used => {}
                changed = changes.wait_until(|next| is_used(next)), if !used => if changed.is_err() { return },
            }
        }
    }

    async fn decide_scaling(&self) -> ScalingRound {
        let (record, state) = (self.consensus.record(), self.autoscaling.clone());
        let Some(view) = self.controller.view().filter(|_| record.knows_fleet()) else {
            *state.autoscaler() = Autoscaler::default();
            return ScalingRound::default();
        };
        // A round over thousands of clusters must not hold up the tasks that renew leases.
        let decide = move || state.autoscaler().decide(&record, &view.observed, Tick::now(), WallTime::now());
        tasks::spawn_blocking(decide).await.unwrap_or_default()
    }

    async fn record_scaling(&self, round: ScalingRound) {
        self.autoscaling.findings.send_replace(round.findings);
        let until = Tick::now() + PROPOSING_MAX;
        for (cluster, revision, step) in round.steps {
            if Tick::now() >= until {
                break;
            }
            // With the revision, a step applies only to the state that it was decided on.
            if let Err(why) = self.change(cluster, Some(revision), ClusterChange::Autoscale { step }).await {
                tracing::info!(%cluster, %why, "a change of size is not recorded; the next round decides again");
            }
        }
        if !round.notices.is_empty()
            && let Err(why) = self.propose(Command::Notices { at: WallTime::now(), notices: round.notices }).await
        {
            tracing::info!(%why, "the growth of volumes is not recorded as an event");
        }
    }
}

#[async_trait]
impl AutoscaleService for NodeBackend {
    async fn explain_scaling(&self, cluster: ClusterId) -> Result<Explanation, Rejected> {
        let mut rounds = self.autoscaling.findings.subscribe();
        let explained = async {
            loop {
                self.controller.view().ok_or(Rejected::NotController)?;
                let held = self.cluster(cluster)?;
                let last = self.autoscaling.autoscaler().explain(&held).cloned();
                match last {
                    Some(explanation) => return Ok::<_, Rejected>(explanation),
                    None => rounds.changed().await.map_err(|_| Rejected::NotController)?,
                }
            }
        };
        let why = "the controller has not looked at the cluster's load yet; try again".to_string();
        tokio::time::timeout(INTERVAL_MAX + INTERVAL_MIN, explained).await.unwrap_or(Err(Rejected::Conflict { why }))
    }

    fn post_figures(&self, cluster: ClusterId, figures: Posted) -> Result<(), Rejected> {
        self.controller.view().ok_or(Rejected::NotController)?;
        self.autoscaling.autoscaler().post(cluster, figures, Tick::now());
        Ok(())
    }
}
