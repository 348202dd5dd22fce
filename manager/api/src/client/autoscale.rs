//! The client's calls about autoscaling.

use super::{Client, ClientError};
use crate::percent::encode;
use crate::routes::autoscale::FiguresBody;
use crate::view::{AutoscaleView, PostedView};
use http::Method;

impl Client {
    pub async fn explain_autoscale(&self, cluster: &str) -> Result<AutoscaleView, ClientError> {
        self.get(&format!("/v1/clusters/{}/autoscale", encode(cluster))).await
    }

    pub async fn post_figures(&self, cluster: &str, figures: &FiguresBody) -> Result<PostedView, ClientError> {
        let path = format!("/v1/clusters/{}/autoscale/figures", encode(cluster));
        self.with_body(Method::POST, &path, figures, None).await
    }
}
