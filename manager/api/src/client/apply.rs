//! The client's calls for whole specs: exporting, planning and replacing them.

use super::calls::Updated;
use super::{Ask, COPY_TIMEOUT, Client, ClientError};
use crate::backend::RuntimeConsent;
use crate::percent::encode;
use crate::routes::apply::{ExportedView, PlanView, PutParams};
use http::Method;
use pgstead_types::settings::RestartWhen;
use pgstead_types::spec::ClusterSpec;

/// Adds only the parameters that are set, because an older server refuses them.
fn with_consent(mut path: String, consent: RuntimeConsent) -> String {
    let all =
        [("allow_collation_change", consent.collation_change), ("allow_cut_connections", consent.cut_connections)];
    for (name, _) in all.into_iter().filter(|(_, is_set)| *is_set) {
        path = format!("{path}{}{name}=true", if path.contains('?') { '&' } else { '?' });
    }
    path
}

impl Client {
    pub async fn specs(&self) -> Result<Vec<ExportedView>, ClientError> {
        self.all("/v1/specs").await
    }

    pub async fn plan_cluster(&self, spec: &ClusterSpec, consent: RuntimeConsent) -> Result<PlanView, ClientError> {
        self.post_slow(&with_consent(format!("/v1/clusters/{}/plan", encode(&spec.name)), consent), spec).await
    }

    pub async fn put_cluster(
        &self,
        spec: &ClusterSpec,
        params: &PutParams,
        consent: RuntimeConsent,
    ) -> Result<Updated, ClientError> {
        let mut path = format!("/v1/clusters/{}?allow_loss={}", encode(&spec.name), params.allow_loss);
        if let Some(hash) = &params.spec_sha256 {
            path = format!("{path}&spec_sha256={}", encode(hash));
        }
        path.push_str(match params.restart {
            Some(RestartWhen::Now) => "&restart=now",
            Some(RestartWhen::InWindow) => "&restart=in_window",
            None => "",
        });
        let path = with_consent(path, consent);
        self.ask_with(Ask { method: Method::PUT, timeout: COPY_TIMEOUT, ..Ask::get(&path) }, spec).await
    }
}
