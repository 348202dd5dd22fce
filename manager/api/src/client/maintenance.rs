//! The client's dry runs of a restart, a drain and rebalancing.

use super::{Client, ClientError};
use crate::percent::encode;
use crate::view::{DrainCheckView, RebalanceView, RestartCheckView};

impl Client {
    pub async fn check_restart(&self, cluster: &str) -> Result<RestartCheckView, ClientError> {
        self.get(&format!("/v1/clusters/{}/restart/check", encode(cluster))).await
    }

    pub async fn plan_rebalance(&self) -> Result<RebalanceView, ClientError> {
        self.get("/v1/rebalance").await
    }

    pub async fn check_drain(&self, node: &str) -> Result<DrainCheckView, ClientError> {
        self.get(&format!("/v1/nodes/{}/drain/check", encode(node))).await
    }
}
