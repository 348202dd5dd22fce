//! The limits of one exhaustive search, and the ids of its cluster and nodes.

use pgstead_types::{ClusterId, NodeId};

pub(super) const CLUSTER: ClusterId = ClusterId::from_u128(1);

/// The size of the cluster, and how many events of each kind one path may have.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub members: usize,
    pub needed: u8,
    pub epochs: u64,
    pub rows: u8,
    pub crashes: u8,
    /// How many times a member may lose its data.
    pub losses: u8,
    /// Standbys hear nothing of a leader that the controller does not hear, and every stopped member claims an ended lease. An election
    /// may then prefer any member as the leader that is needed, rightly or not.
    pub lines_break: bool,
    pub flaw: Option<Flaw>,
}

/// A fault that the protocol cannot survive. It proves that the check can find a lost commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flaw {
    /// A crash loses the last WAL record although it was reported as flushed.
    DisksLie,
    /// The preferred member is chosen once it has promised, wherever its WAL ends.
    PreferenceIgnoresWal,
}

impl Bounds {
    /// One row, and no faults but those of the controller's view.
    pub const fn of(members: usize, needed: u8, epochs: u64) -> Self {
        Self { members, needed, epochs, rows: 1, crashes: 0, losses: 0, lines_break: false, flaw: None }
    }
}

pub(super) fn node_id(n: usize) -> NodeId {
    NodeId::from_u128(n as u128 + 1)
}
