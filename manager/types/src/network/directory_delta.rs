//! The difference between two directories. Its size and its cost depend only on the changed entries.

use super::directory::{Directory, DirectoryCluster, DirectoryKeepers, DirectoryNode};
use super::settings::NetworkSettings;
use crate::ids::{ClusterId, NodeId};
use crate::shared_map::SharedMap;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// In both maps, `None` removes the entry.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectoryDelta {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub nodes: BTreeMap<NodeId, Option<DirectoryNode>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub clusters: BTreeMap<ClusterId, Option<DirectoryCluster>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<NetworkSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keepers: Option<DirectoryKeepers>,
}

impl DirectoryDelta {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Directory {
    pub fn changes_since(&self, old: &Self) -> DirectoryDelta {
        DirectoryDelta {
            nodes: self.nodes.differing_from(&old.nodes).map(|id| (id, self.nodes.get(&id).cloned())).collect(),
            clusters: self
                .clusters
                .differing_from(&old.clusters)
                .map(|id| (id, self.clusters.get(&id).cloned()))
                .collect(),
            settings: (self.settings != old.settings).then(|| self.settings.clone()),
            keepers: (self.keepers != old.keepers).then(|| self.keepers.clone()),
        }
    }

    pub fn apply(&mut self, delta: &DirectoryDelta) {
        delta.nodes.iter().for_each(|(id, node)| self.nodes.ensure(*id, node.clone()));
        delta.clusters.iter().for_each(|(id, cluster)| self.clusters.ensure(*id, cluster.clone()));
        if let Some(settings) = &delta.settings {
            self.settings = settings.clone();
        }
        if let Some(keepers) = &delta.keepers {
            self.keepers = keepers.clone();
        }
    }
}

impl<K: Ord + Clone, V: Clone + PartialEq> SharedMap<K, V> {
    /// Like [`Self::changed_since`], without the values that were written and stayed equal.
    pub fn differing_from<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = K> + 'a {
        self.changed_since(old).filter(move |key| self.get(key) != old.get(key))
    }

    /// Sets or removes an entry. An equal value is not written, so it stays shared with earlier copies.
    pub fn ensure(&mut self, key: K, value: Option<V>) {
        match value {
            Some(value) if self.get(&key) == Some(&value) => {}
            Some(value) => _ = self.insert(key, value),
            None => _ = self.remove(&key),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(number: u128) -> (ClusterId, DirectoryCluster) {
        let names = vec![format!("Team{}.example.com", number / 2)];
        (ClusterId::from_u128(number), DirectoryCluster { name: format!("c{number}"), names, ..Default::default() })
    }

    #[test]
    fn a_delta_has_only_the_changed_entries_and_the_index_follows_it() {
        let old = Directory { clusters: (0..1000).map(cluster).collect(), ..Directory::default() };
        let mut new = old.clone();
        new.clusters.remove(&cluster(4).0);
        new.clusters.get_mut(&cluster(7).0).unwrap().name = "c4".into();
        new.clusters.extend([cluster(8), cluster(1000)]);
        let delta = new.changes_since(&old);
        assert_eq!(delta.clusters.len(), 3);
        assert!(new.changes_since(&new).is_empty());

        let mut copy = old.clone();
        copy.update_index();
        copy.apply(&serde_json::from_str(&serde_json::to_string(&delta).unwrap()).unwrap());
        assert_eq!(copy, new);
        // The first round finds an outdated index.
        for _ in 0..2 {
            assert_eq!(copy.cluster_named("c4").unwrap().0, cluster(7).0);
            let counts = ["c7", "team2.example.com.", "TEAM3.example.com"].map(|name| copy.clusters_called(name).len());
            assert_eq!(counts, [0, 1, 2]);
            copy.update_index();
        }
    }
}
