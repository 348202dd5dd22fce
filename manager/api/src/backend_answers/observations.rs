//! The controller's observations of nodes and members. They are not part of the record.

use super::finding_list::FindingList;
use super::shared_report::SharedReport;
use pgstead_types::backups::ArchiveSeen;
use pgstead_types::network::addresses::AddressesSeen;
use pgstead_types::storage::StorageSeen;
use pgstead_types::{MemberId, NodeId, WallTime};
use std::collections::{BTreeMap, BTreeSet};

/// The Raft group, as a node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftSeen {
    pub voters: BTreeSet<NodeId>,
    /// If the Raft group has no quorum, the reason and the voters that are needed.
    pub no_quorum: Option<String>,
}

/// The latest reports of all nodes, as the controller holds them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observations {
    pub at: WallTime,
    /// Time since this node became the controller.
    pub controller_age_ms: u64,
    /// The key of that name in the controller's `node.toml`.
    pub suspicion_ms: Option<u64>,
    pub nodes: BTreeMap<NodeId, NodeSeen>,
    pub members: BTreeMap<MemberId, MemberSeen>,
    /// The findings of the controller and of the nodes. The members' findings are in their reports.
    pub findings: FindingList,
    /// The DNS server of each node that has one.
    pub dns: BTreeMap<NodeId, pgstead_types::network::dns::DnsSeen>,
    /// The shared addresses at the gateway of each node whose reports arrive.
    pub addresses: BTreeMap<NodeId, AddressesSeen>,
    /// The storage of each node that has reported it.
    pub storage: BTreeMap<NodeId, StorageSeen>,
    /// The state of each cluster's backups, as its current leader's node reports it. Sorted by cluster.
    pub archives: Vec<ArchiveSeen>,
    /// For the members on unreachable nodes: whether placement has a successor. An answer is a few seconds old. After a large loss it may
    /// be minutes old, or missing.
    pub replaceable: BTreeMap<MemberId, bool>,
}

/// A node as the controller sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeSeen {
    /// The node reports and answers. It is also false until the node's first report to this controller.
    pub reachable: bool,
    /// Time since its last report; `None` when there was none since the controller began.
    pub silent_ms: Option<u64>,
    /// Why the controller cannot reach it, though it reports.
    pub unreached: Option<String>,
    /// The version of the node's daemon, if it reports one.
    pub version: Option<String>,
}

/// The last report of a member.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberSeen {
    pub report: SharedReport,
    /// Time since it arrived at the controller.
    pub age_ms: u64,
    /// The controller considers the member's node reachable.
    pub reachable: bool,
}
