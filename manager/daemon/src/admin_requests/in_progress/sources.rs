//! The latest finding of each pending promotion and each former source.

use pgstead_types::{ClusterId, Finding};
use std::collections::BTreeMap;
use tokio::sync::watch;

#[derive(Clone, Default)]
pub struct SourceFindings(watch::Sender<BTreeMap<ClusterId, Option<Finding>>>);

impl SourceFindings {
    pub fn set(&self, cluster: ClusterId, finding: Option<Finding>) {
        self.0.send_modify(|all| drop(all.insert(cluster, finding)));
    }
    pub fn retain(&self, keep: impl Fn(ClusterId) -> bool) {
        self.0.send_modify(|all| all.retain(|cluster, _| keep(*cluster)));
    }
    pub fn all(&self) -> Vec<Finding> {
        self.0.borrow().values().flatten().cloned().collect()
    }
}
