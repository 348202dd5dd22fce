//! The list of node keys that each node keeps outside the record. It only moves forward, whereas a node's record goes back when old
//! entries are replayed, or after a quorum recovery.

use crate::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ListedKeys {
    /// The root of each node's key, in PEM.
    pub roots: BTreeMap<NodeId, String>,
    pub removed: BTreeSet<NodeId>,
    /// If true, a certificate from the deployment's CA no longer proves a node.
    pub enforced: bool,
}

impl ListedKeys {
    /// Adds the keys and removals of `other`. No removal is undone, and enforcement never ends. Returns whether the list has changed.
    pub fn merge(&mut self, other: &Self) -> bool {
        let before = self.clone();
        self.roots.extend(other.roots.iter().map(|(node, root)| (*node, root.clone())));
        self.removed.extend(&other.removed);
        self.roots.retain(|node, _| !self.removed.contains(node));
        self.enforced |= other.enforced;
        *self != before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(keys: &[u128], removed: &[u128]) -> ListedKeys {
        ListedKeys {
            roots: keys.iter().map(|id| (NodeId::from_u128(*id), format!("root {id}"))).collect(),
            removed: removed.iter().map(|id| NodeId::from_u128(*id)).collect(),
            enforced: false,
        }
    }

    #[test]
    fn an_older_record_undoes_neither_a_removal_nor_enforcement() {
        let mut held = ListedKeys { enforced: true, ..list(&[1, 3], &[2]) };
        assert!(!held.merge(&list(&[1, 2], &[])));
        assert!(held.merge(&list(&[4], &[1])));
        assert_eq!(held, ListedKeys { enforced: true, ..list(&[3, 4], &[1, 2]) });
    }
}
