//! Notes for each node the last revision at which one of its leaders was replaced.
//!
//! A lease must not serve a leader whose epoch the controller has seen end. Any record from that revision on shows the end, so the node
//! need not have the changes of all other clusters before it uses its lease.

use pgstead_types::NodeId;
use pgstead_types::record::{ClusterRecord, Lifecycle, Record};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct ReplacedLeaders {
    /// The revision of this controller's first record. Any leader may have been replaced up to there.
    first: Option<u64>,
    nodes: BTreeMap<NodeId, u64>,
}

impl ReplacedLeaders {
    pub fn last_on(&self, node: NodeId) -> u64 {
        self.nodes.get(&node).copied().or(self.first).unwrap_or(u64::MAX)
    }

    pub fn follow(&mut self, before: &Record, record: &Record) {
        if self.first.is_none() {
            self.first = Some(record.revision);
            return;
        }
        for id in record.clusters.changed_since(&before.clusters) {
            let replaced = replaced_on(before.clusters.get(&id), record.clusters.get(&id));
            self.nodes.extend(replaced.into_iter().map(|node| (node, record.revision)));
        }
    }
}

/// The nodes on which a leader may have been replaced between two states of a cluster, which may be many entries apart.
fn replaced_on(before: Option<&ClusterRecord>, after: Option<&ClusterRecord>) -> Vec<NodeId> {
    let leading = |cluster: &ClusterRecord| cluster.leader().map(|leader| leader.node);
    if let Some((before, after)) = before.zip(after)
        && before.lifecycle == Lifecycle::Active
        && after.lifecycle == Lifecycle::Active
    {
        let is_same_epoch = before.epoch == after.epoch;
        match leading(before) {
            Some(node) if is_same_epoch && leading(after) == Some(node) => return Vec::new(),
            Some(node) if is_same_epoch || before.epoch.next() == after.epoch => return vec![node],
            None if is_same_epoch && !after.is_asleep() && after.head().is_none() => return Vec::new(),
            _ => {}
        }
    }
    // A member may have led in between.
    before.into_iter().chain(after).flat_map(|cluster| cluster.members.values().map(|member| member.node)).collect()
}
