//! What the controller has seen of nodes and members. None of it is in the record.

use pgstead_types::backups::ArchiveSeen;
use pgstead_types::report::MemberReport;
use pgstead_types::storage::StorageSeen;
use pgstead_types::{Finding, MemberId, NodeId, WallTime};
use std::collections::{BTreeMap, BTreeSet};

/// The Raft group, as a node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftSeen {
    pub voters: BTreeSet<NodeId>,
    /// Why nothing can be recorded now, with whom it takes.
    pub no_quorum: Option<String>,
}

/// What the controller holds of the nodes' reports.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observations {
    pub at: WallTime,
    pub nodes: BTreeMap<NodeId, NodeSeen>,
    pub members: BTreeMap<MemberId, MemberSeen>,
    /// Of the controller's decisions and of the nodes themselves. Members' own are in their reports.
    pub findings: Vec<Finding>,
    /// Of the nodes that have looked at theirs.
    pub storage: BTreeMap<NodeId, StorageSeen>,
    /// From the nodes of the present leaders.
    pub archives: Vec<ArchiveSeen>,
}

/// A node as the controller sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeSeen {
    /// It reports, and it answers. False also while nothing was heard of it since the controller began.
    pub reachable: bool,
    /// Time since its last report; `None` when there was none since the controller began.
    pub silent_ms: Option<u64>,
    /// Why the controller cannot reach it, though it reports.
    pub unreached: Option<String>,
    /// Of its daemon; `None` where it does not say.
    pub version: Option<String>,
}

/// The last report of a member.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberSeen {
    pub report: MemberReport,
    /// Time since it arrived at the controller.
    pub age_ms: u64,
    /// Its node is, as the controller judges.
    pub reachable: bool,
}
