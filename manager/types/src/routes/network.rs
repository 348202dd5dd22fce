//! The part of the routes that tells a gateway about the other hosts, and about the lines to them.

use crate::ids::NodeId;
use crate::network::directory::{Directory, DirectoryNode};
use crate::network::lines::Lines;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A daemon of an older build sends none of this. The gateway then knows no distances, and has none of the network features.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteNetwork {
    /// The gateway's own node or edge.
    pub here: NodeId,
    /// The host name or IP address that the gateway listens on.
    pub listen_host: String,
    pub directory: Directory,
    pub lines: Lines,
}

impl RouteNetwork {
    pub fn own_node(&self) -> Option<&DirectoryNode> {
        self.directory.nodes.get(&self.here)
    }

    /// The round trip to a node, or else to its region. `None` if neither is measured.
    pub fn round_trip(&self, node: NodeId) -> Option<Duration> {
        if node == self.here {
            return Some(Duration::ZERO);
        }
        let to_region =
            || self.lines.between_regions(&self.own_node()?.region, &self.directory.nodes.get(&node)?.region);
        self.lines.round_trip(node).or_else(to_region)
    }
}
