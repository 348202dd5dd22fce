//! Answers the API's requests about the autoscaler. The chore `autoscaling` runs its rounds.

use super::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_api::autoscale::AutoscaleService;
use pgstead_api::backend::Rejected;
use pgstead_types::autoscale::{Explanation, Posted};
use pgstead_types::{ClusterId, Tick};
use std::time::Duration;

/// Longer than the longest interval between two rounds.
const ROUND_TIMEOUT: Duration = Duration::from_secs(22);

#[async_trait]
impl AutoscaleService for NodeBackend {
    async fn explain_scaling(&self, cluster: ClusterId) -> Result<Explanation, Rejected> {
        let mut rounds = self.autoscaler.subscribe();
        let explained = async {
            loop {
                self.controller.view().ok_or(Rejected::NotController)?;
                let held = self.cluster(cluster)?;
                let last = self.autoscaler.borrow().explain(&held).cloned();
                match last {
                    Some(explanation) => return Ok::<_, Rejected>(explanation),
                    None => rounds.changed().await.map_err(|_| Rejected::NotController)?,
                }
            }
        };
        let why = "the controller has not looked at the cluster's load yet; try again".to_string();
        tokio::time::timeout(ROUND_TIMEOUT, explained).await.unwrap_or(Err(Rejected::Conflict { why }))
    }

    fn post_figures(&self, cluster: ClusterId, figures: Posted) -> Result<(), Rejected> {
        self.controller.view().ok_or(Rejected::NotController)?;
        self.autoscaler.send_modify(|autoscaler| autoscaler.post(cluster, figures, Tick::now()));
        Ok(())
    }
}
