//! The autoscaler of a fake deployment. It has no measurements, so it never changes a size.

use super::Fake;
use crate::autoscale::AutoscaleService;
use crate::backend::{Backend, Rejected};
use async_trait::async_trait;
use pgstead_types::ClusterId;
use pgstead_types::autoscale::{Explanation, Posted, Reasoning, Resource, Verdict};

#[async_trait]
impl AutoscaleService for Fake {
    async fn explain_scaling(&self, cluster: ClusterId) -> Result<Explanation, Rejected> {
        let table = self.record().clusters.get(&cluster).map(|held| held.spec.autoscale).unwrap_or_default();
        let scaled = Resource::ALL.into_iter().filter(|resource| table.bounds_of(*resource).is_some());
        let resources = scaled.map(|resource| Reasoning {
            resource,
            wanted: None,
            figures: String::new(),
            verdict: Verdict::Unmeasured,
            why: "there is no measurement".to_string(),
        });
        Ok(Explanation { resources: resources.collect(), ..Explanation::default() })
    }

    fn post_figures(&self, _: ClusterId, _: Posted) -> Result<(), Rejected> {
        Ok(())
    }
}
