//! A plan that takes load off the busiest nodes.

use crate::ids::{ClusterId, MemberId, NodeId};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RebalancePlan {
    /// Each cluster has at most one step.
    pub steps: Vec<RebalanceStep>,
    /// Why nodes stay busy, and why members stay on them.
    pub notes: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RebalanceStep {
    pub cluster: ClusterId,
    pub action: Relief,
    pub from: ShareChange,
    pub to: ShareChange,
}

/// The cheaper kind sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Relief {
    /// This standby becomes the leader.
    SwitchOver(MemberId),
    /// This standby is copied to another node.
    Move(MemberId),
}

/// A node's dominant share before a step, and as expected after it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareChange {
    pub node: NodeId,
    pub before_percent: u64,
    pub after_percent: u64,
}
