//! The restore drills that could not begin, and the findings about drills.

use pgstead_types::record::Record;
use pgstead_types::{ClusterId, Finding, Tick};
use std::collections::BTreeMap;
use tokio::sync::watch;

/// When and why drills could not begin, by cluster and repository.
#[derive(Clone, Default)]
pub struct Drills(pub watch::Sender<BTreeMap<(ClusterId, String), (Tick, String)>>);

impl Drills {
    pub fn findings(&self, record: &Record) -> Vec<Finding> {
        let mut findings = Vec::new();
        for cluster in record.clusters.values() {
            for name in &cluster.spec.repositories {
                if let Some(why) = record.drilled(cluster.id, name).and_then(|drilled| drilled.failure.as_ref()) {
                    let text = format!(
                        "the last restore drill from repository {name} failed: {why}. After a repair, run `pgstead backup drill {}`",
                        cluster.spec.name
                    );
                    findings.push(Finding::error("drill_failed", text).on_cluster(cluster.id));
                }
                if let Some((_, why)) = self.0.borrow().get(&(cluster.id, name.clone())) {
                    findings.push(
                        Finding::warning("drill_late", format!("a restore drill is due but cannot start: {why}"))
                            .on_cluster(cluster.id),
                    );
                }
            }
        }
        findings
    }
}
