//! What a node knows of its lines to the other nodes. It is advice: no promise, lease or election depends on it.
//!
//! The default means that nothing was measured, and must never make a reader avoid a node.

use crate::ids::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The lines as a gateway needs them. Round trips are steadied, so this changes only when a line really changes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Lines {
    pub peers: BTreeMap<NodeId, PeerLine>,
    /// The nodes and edges whose gateway is not known to serve, by the word of all nodes that this one hears.
    pub unhealthy_gateways: BTreeSet<NodeId>,
    /// The round trips between regions, in both directions, also those that only other nodes have measured.
    pub region_round_trips_us: BTreeMap<String, BTreeMap<String, u32>>,
    /// Whether the lines to most voters are down.
    pub misses_most_voters: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerLine {
    pub state: LineState,
    /// The last known value stays while the line is down.
    pub round_trip_us: Option<u32>,
    /// The nodes to which that peer's own lines are up, with their round trips.
    pub reaches_us: BTreeMap<NodeId, u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LineState {
    /// Not measured, or the host refuses the daemon's port. Its gateway and its Postgres outlive the daemon, and may still serve.
    #[default]
    Unknown,
    Up,
    /// The host is silent.
    Down,
}

/// One direction of a line, as the host that dials has measured it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LineSeen {
    pub state: LineState,
    /// Whether the line has been down for so long that all other hosts have noticed, if the far host is dead.
    pub stays_down: bool,
    pub round_trip_us: Option<u32>,
    /// The share of the last minute's pings that were lost or had to be sent again.
    pub loss_percent: u8,
    /// How often the line went down in the last five minutes.
    pub outages: u8,
    /// Whether small messages are answered, and large ones are not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub drops_large_packets: bool,
    /// Whether the line has been measured for a minute, and a good share of its pings were lost.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_lossy: bool,
}

/// The lines that a node has measured, or has heard of from its peers: by the host that dials, then by the host that answers.
pub type LineMatrix = BTreeMap<NodeId, BTreeMap<NodeId, LineSeen>>;

impl Lines {
    pub fn is_down(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.state == LineState::Down)
    }

    pub fn round_trip(&self, node: NodeId) -> Option<Duration> {
        Some(Duration::from_micros(self.peers.get(&node)?.round_trip_us?.into()))
    }

    /// Zero within one region.
    pub fn between_regions(&self, from: &str, to: &str) -> Option<Duration> {
        if from == to {
            return Some(Duration::ZERO);
        }
        Some(Duration::from_micros((*self.region_round_trips_us.get(from)?.get(to)?).into()))
    }
}
