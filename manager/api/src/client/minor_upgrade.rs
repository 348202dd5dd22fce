//! The client's calls for minor upgrades of Postgres.

use super::{Client, ClientError};
use crate::minor_upgrade::{MinorUpgradeBody, MinorVersionView};
use crate::percent::encode;
use crate::view::AcceptedView;

impl Client {
    pub async fn upgrade_minor(&self, cluster: &str, body: &MinorUpgradeBody) -> Result<AcceptedView, ClientError> {
        self.post_slow(&format!("/v1/clusters/{}/minor-upgrade", encode(cluster)), body).await
    }

    pub async fn minor_version(&self, cluster: &str) -> Result<MinorVersionView, ClientError> {
        self.get(&format!("/v1/clusters/{}/minor-upgrade", encode(cluster))).await
    }
}
