//! The client's calls that pause and resume a cluster, or the deployment if no cluster is named.

use super::{Ask, Client, ClientError};
use crate::percent::encode;
use crate::view::{PauseBody, PauseView};
use http::Method;

fn path(cluster: Option<&str>) -> String {
    cluster.map_or_else(|| "/v1/pause".to_string(), |cluster| format!("/v1/clusters/{}/pause", encode(cluster)))
}

impl Client {
    pub async fn pause(&self, cluster: Option<&str>, body: &PauseBody) -> Result<PauseView, ClientError> {
        self.with_body(Method::PUT, &path(cluster), body, None).await
    }

    pub async fn resume(&self, cluster: Option<&str>) -> Result<(), ClientError> {
        self.answer(Ask { method: Method::DELETE, ..Ask::get(&path(cluster)) }).await.map(drop)
    }
}
