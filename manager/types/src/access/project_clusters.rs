//! The clusters that a project's tokens see: its present ones, and those that were removed last.

use crate::ids::ClusterId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};

/// A project keeps this many removed clusters, so that their operations, events and logs stay visible. Each costs 40 bytes.
pub const REMOVED_MAX: usize = 100;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ProjectClusters {
    /// The project's clusters, and those that were removed since it last gained one.
    #[serde(default)]
    pub present: BTreeSet<ClusterId>,
    /// Clusters that were removed earlier, oldest first.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub removed: VecDeque<ClusterId>,
    /// The sequence number of the project's first event. Earlier events with its name are those of a deleted project.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_event: Option<u64>,
}

impl ProjectClusters {
    pub(crate) fn all(&self) -> BTreeSet<ClusterId> {
        self.present.iter().chain(&self.removed).copied().collect()
    }

    pub(crate) fn add(&mut self, cluster: ClusterId, exists: impl Fn(ClusterId) -> bool) {
        self.removed.extend(self.present.iter().copied().filter(|id| !exists(*id)));
        self.present.retain(|id| exists(*id));
        self.removed.drain(..self.removed.len().saturating_sub(REMOVED_MAX));
        self.present.insert(cluster);
    }

    pub(crate) fn forget(&mut self, cluster: ClusterId) {
        self.present.remove(&cluster);
        self.removed.retain(|id| *id != cluster);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clusters_that_were_removed_first_are_forgotten_first() {
        let (mut clusters, id) = (ProjectClusters::default(), ClusterId::from_u128);
        for n in 0..300 {
            clusters.add(id(n), |held| held == id(0));
        }
        clusters.add(id(300), |_| false);
        assert_eq!(clusters.all().len(), REMOVED_MAX + 1);
        assert!(clusters.all().contains(&id(0)), "the oldest cluster was removed last");
        assert!(!clusters.all().contains(&id(1)));
    }
}
