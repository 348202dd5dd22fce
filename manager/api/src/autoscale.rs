//! What the API asks of the controller's autoscaler.

use crate::backend_answers::rejected::Rejected;
use async_trait::async_trait;
use pgstead_types::ClusterId;
use pgstead_types::autoscale::{Explanation, Posted};

#[async_trait]
pub trait AutoscaleService: Send + Sync {
    /// The inputs and reasons of the last decision. It waits for the first one after a change of `[autoscale]`.
    async fn explain_scaling(&self, cluster: ClusterId) -> Result<Explanation, Rejected>;
    /// Keeps the figures in the controller's memory until they expire.
    fn post_figures(&self, cluster: ClusterId, figures: Posted) -> Result<(), Rejected>;
}
