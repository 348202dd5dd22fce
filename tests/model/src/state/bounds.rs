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
    /// A crash loses the last WAL record although it was reported as flushed. This proves that the check can find a lost commit.
    pub disks_lie: bool,
}

pub(super) fn node_id(n: usize) -> NodeId {
    NodeId::from_u128(n as u128 + 1)
}
