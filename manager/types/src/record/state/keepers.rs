//! Says which nodes keep the full record. They form the Raft group. Every other node is a worker, and holds an excerpt.

use crate::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The default limit, and the highest. Each keeper gets every entry and several heartbeats a second.
pub const KEEPERS_MAX: u8 = 16;
/// Fewer voters would not survive the loss of one.
pub const KEEPERS_MIN: u8 = 3;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Keepers {
    /// Up to this many nodes, all are keepers. A larger deployment never wants more keepers than this.
    pub max: u8,
    /// Empty while all nodes are keepers. A removed node stays here until the controller chooses again.
    pub chosen: BTreeSet<NodeId>,
    /// The workers that were keepers once.
    pub former: BTreeSet<NodeId>,
}

impl Default for Keepers {
    fn default() -> Self {
        Self { max: KEEPERS_MAX, chosen: BTreeSet::new(), former: BTreeSet::new() }
    }
}
