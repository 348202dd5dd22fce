//! The client's calls for CAs and users' own certificates. `cluster` is `None` for the deployment's CA.

use super::{Ask, Client, ClientError};
use crate::certificates::{CaStepBody, CertificateBody};
use crate::percent::encode;
use crate::view::{CaView, CertificateView};
use http::Method;

fn ca_path(cluster: Option<&str>) -> String {
    cluster.map_or_else(|| "/v1/ca".to_string(), |cluster| format!("/v1/clusters/{}/ca", encode(cluster)))
}

fn certificate_path(cluster: &str) -> String {
    format!("/v1/clusters/{}/certificate", encode(cluster))
}

impl Client {
    pub async fn ca(&self, cluster: Option<&str>) -> Result<CaView, ClientError> {
        self.get(&ca_path(cluster)).await
    }
    pub async fn step_ca(&self, cluster: Option<&str>, body: &CaStepBody) -> Result<CaView, ClientError> {
        self.post(&format!("{}/steps", ca_path(cluster)), body, None).await
    }
    pub async fn certificate(&self, cluster: &str) -> Result<CertificateView, ClientError> {
        self.get(&certificate_path(cluster)).await
    }
    pub async fn set_certificate(&self, cluster: &str, body: &CertificateBody) -> Result<CertificateView, ClientError> {
        self.with_body(Method::PUT, &certificate_path(cluster), body, None).await
    }
    pub async fn remove_certificate(&self, cluster: &str) -> Result<(), ClientError> {
        let path = certificate_path(cluster);
        self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await.map(|_| ())
    }
}
