//! Changes the set of nodes that keep the full record, and its limit.

use crate::codes::EventKind;
use crate::ids::NodeId;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::{FLEET, KEEPERS_MAX, KEEPERS_MIN, NodeRecord, Record};
use crate::time::WallTime;
use std::collections::BTreeSet;

impl Record {
    /// Whether only some nodes keep the full record.
    pub fn has_workers(&self) -> bool {
        !self.keepers.chosen.is_empty()
    }

    pub fn is_keeper(&self, node: NodeId) -> bool {
        !self.has_workers() || self.keepers.chosen.contains(&node)
    }

    /// The keepers that other nodes accept, in the order of their ids.
    pub fn keeper_nodes(&self) -> std::vec::IntoIter<&NodeRecord> {
        let chosen = self.keepers.chosen.difference(&self.removed_nodes).filter_map(|node| self.nodes.get(node));
        let nodes: Vec<_> = if self.has_workers() { chosen.collect() } else { self.accepted_nodes().collect() };
        nodes.into_iter()
    }

    /// The refusal of a command that only a keeper may run.
    pub fn worker_refusal(&self) -> String {
        let names: Vec<&str> = self.keeper_nodes().map(|node| node.name.as_str()).collect();
        format!("this node is a worker, and lacks the full record; run the command on a keeper: {}", names.join(", "))
    }

    /// Whether the deployment has too many nodes for all to be keepers. Workers prove themselves only by their keys.
    pub fn needs_workers(&self) -> bool {
        self.has_format(FLEET)
            && self.trust.keys_enforced
            && self.accepted_nodes().nth(usize::from(self.keepers.max)).is_some()
    }

    /// Makes the first node above the limit a worker with its admission, so that it never receives the full record.
    pub(super) fn admit_as_worker_if_needed(&mut self, joined: NodeId) {
        if !self.has_workers() && self.needs_workers() {
            self.keepers.chosen = self.accepted_nodes().map(|node| node.id).filter(|node| *node != joined).collect();
        }
    }

    pub(super) fn limit_keepers(&mut self, at: WallTime, max: u8) -> Result<(), Refusal> {
        self.check_format(FLEET)?;
        if !(KEEPERS_MIN..=KEEPERS_MAX).contains(&max) {
            return Err(conflict(format!("the limit of keepers is {max}; expected {KEEPERS_MIN} to {KEEPERS_MAX}")));
        }
        if std::mem::replace(&mut self.keepers.max, max) != max {
            self.note(
                at,
                EventKind::KeepersLimited,
                format!("at most {max} nodes are to keep the full record"),
                None,
                None,
            );
        }
        Ok(())
    }

    pub(super) fn choose_keepers(&mut self, at: WallTime, chosen: &BTreeSet<NodeId>) -> Result<(), Refusal> {
        self.check_format(FLEET)?;
        if chosen.is_empty() == self.needs_workers() {
            return Err(conflict("the number of nodes has changed since the keepers were chosen"));
        }
        let name =
            |node: &NodeId| self.nodes.get(node).map(|node| node.name.as_str()).ok_or_else(|| not_found("node", node));
        let names = chosen.iter().map(name).collect::<Result<Vec<_>, _>>()?.join(", ");
        let mut former: BTreeSet<NodeId> = self.keeper_nodes().map(|node| node.id).collect();
        former.append(&mut self.keepers.former);
        self.keepers.chosen.clone_from(chosen);
        former.retain(|node| !self.is_keeper(*node) && !self.removed_nodes.contains(node));
        self.keepers.former = former;
        // Every cluster trusts the keys of the keepers.
        self.trust.serial += 1;
        let names = if names.is_empty() { "all nodes" } else { &names };
        self.note(at, EventKind::KeepersChanged, format!("the full record is kept by {names}"), None, None);
        Ok(())
    }
}
