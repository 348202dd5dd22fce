//! The client's calls for whole specs: exporting, planning and replacing them.

use super::calls::Updated;
use super::{Ask, COPY_TIMEOUT, Client, ClientError};
use crate::percent::encode;
use crate::routes::apply::{ExportedView, PlanView, PutParams};
use http::Method;
use pgstead_types::settings::RestartWhen;
use pgstead_types::spec::ClusterSpec;

impl Client {
    pub async fn specs(&self) -> Result<Vec<ExportedView>, ClientError> {
        self.all("/v1/specs").await
    }

    pub async fn plan_cluster(&self, spec: &ClusterSpec) -> Result<PlanView, ClientError> {
        self.post_slow(&format!("/v1/clusters/{}/plan", encode(&spec.name)), spec).await
    }

    pub async fn put_cluster(&self, spec: &ClusterSpec, params: &PutParams) -> Result<Updated, ClientError> {
        let mut path = format!("/v1/clusters/{}?allow_loss={}", encode(&spec.name), params.allow_loss);
        if let Some(hash) = &params.spec_sha256 {
            path = format!("{path}&spec_sha256={}", encode(hash));
        }
        path.push_str(match params.restart {
            Some(RestartWhen::Now) => "&restart=now",
            Some(RestartWhen::InWindow) => "&restart=in_window",
            None => "",
        });
        self.ask_with(Ask { method: Method::PUT, timeout: COPY_TIMEOUT, ..Ask::get(&path) }, spec).await
    }
}
