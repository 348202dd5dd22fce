//! A snapshot of the record and the observations, from which views are built, with look-ups of names.

use super::{ClusterRef, MemberRef, NodeRef};
use crate::backend_answers::observations::{MemberSeen, Observations, RaftSeen};
use pgstead_types::record::{ClusterRecord, MemberRecord, Record};
use pgstead_types::report::PrimarySeen;
use pgstead_types::{ClusterId, MemberId, NodeId};

/// An older report counts as stale. Nodes report about once a second: a shorter limit would flicker at one lost report, and a longer one
/// would show a dead leader as healthy.
pub const FRESH_MS: u64 = 5_000;

/// The record and what is observed, both of one moment.
#[derive(Clone, Copy)]
pub struct World<'a> {
    pub record: &'a Record,
    /// `None` when this node is not the controller and cannot reach it.
    pub observed: Option<&'a Observations>,
    /// The node that answers.
    pub answering: NodeId,
    pub controller: Option<NodeId>,
    pub raft: &'a RaftSeen,
}

impl<'a> World<'a> {
    pub(super) fn seen(&self, member: MemberId) -> Option<&'a MemberSeen> {
        self.observed?.members.get(&member)
    }

    /// The member's last report while it is fresh.
    pub(super) fn fresh(&self, member: MemberId) -> Option<&'a MemberSeen> {
        self.seen(member).filter(|seen| is_fresh(seen))
    }

    /// The recorded leader's Postgres, while it runs as the primary of the recorded epoch and a fresh report says so.
    pub(super) fn leading(&self, cluster: &ClusterRecord) -> Option<&'a PrimarySeen> {
        let leader = cluster.leadership.leader()?;
        self.fresh(leader)?.report.as_primary().filter(|primary| primary.epoch == Some(cluster.epoch))
    }

    /// Whether the controller reaches the node. Without observations, this is known only of the answering node.
    pub(super) fn is_reachable(&self, node: NodeId) -> Option<bool> {
        match self.observed {
            Some(observed) => Some(observed.nodes.get(&node).is_some_and(|seen| seen.reachable)),
            None => (node == self.answering).then_some(true),
        }
    }

    pub(super) fn node_ref(&self, id: NodeId) -> NodeRef {
        let of_edge = || self.record.network.edges.get(&id).map(|edge| &edge.name);
        let host = self.record.node_or_witness(id);
        let name = host.as_ref().map(|node| &node.name).or_else(of_edge);
        NodeRef { id, name: name.map_or_else(|| id.to_string(), String::clone) }
    }
}

/// Whether a report is recent and its node is reachable. The controller's decisions use the same rule.
pub(super) fn is_fresh(seen: &MemberSeen) -> bool {
    seen.reachable && seen.age_ms <= FRESH_MS
}

pub(super) fn cluster_ref(cluster: &ClusterRecord) -> ClusterRef {
    ClusterRef { id: cluster.id, name: cluster.spec.name.clone() }
}

/// A reference to a cluster. If the cluster no longer exists, its id serves as its name.
pub(super) fn cluster_named(record: &Record, cluster: ClusterId) -> ClusterRef {
    match record.clusters.get(&cluster) {
        Some(held) => cluster_ref(held),
        None => ClusterRef { id: cluster, name: cluster.to_string() },
    }
}

pub(super) fn member_ref(member: &MemberRecord) -> MemberRef {
    MemberRef { id: member.id, name: member.name.clone() }
}

/// The member's name, or its id when it has left the cluster.
pub(super) fn member_name(cluster: &ClusterRecord, id: MemberId) -> String {
    cluster.members.get(&id).map_or_else(|| id.to_string(), |member| member.name.clone())
}
