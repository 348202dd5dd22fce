//! The size of the cluster that is searched, and the ids in it.

use pgstead_types::{ClusterId, NodeId};

pub(super) const CLUSTER: ClusterId = ClusterId::from_u128(1);

/// How far the search goes.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub members: usize,
    pub needed: u8,
    pub epochs: u64,
    pub rows: u8,
    pub crashes: u8,
    /// Members whose data is lost.
    pub losses: u8,
    /// A crash takes the last record, though it was said to be flushed. The check must find what that breaks.
    pub disks_lie: bool,
}

pub(super) fn node_id(n: usize) -> NodeId {
    NodeId::from_u128(n as u128 + 1)
}
