//! The client's calls that put a cluster to sleep and wake it.

use super::{Ask, COPY_TIMEOUT, Client, ClientError, parse};
use crate::percent::encode;
use crate::view::ClusterRef;
use http::Method;

impl Client {
    pub async fn sleep_cluster(&self, cluster: &str) -> Result<ClusterRef, ClientError> {
        self.change_sleep(cluster, "sleep").await
    }

    pub async fn wake_cluster(&self, cluster: &str) -> Result<ClusterRef, ClientError> {
        self.change_sleep(cluster, "wake").await
    }

    async fn change_sleep(&self, cluster: &str, verb: &str) -> Result<ClusterRef, ClientError> {
        let path = format!("/v1/clusters/{}/{verb}", encode(cluster));
        parse(self.answer(Ask { method: Method::POST, timeout: COPY_TIMEOUT, ..Ask::get(&path) }).await?)
    }
}
