//! An edge is a host with only a gateway. It has no vote, no copy of the record, and no key of a cluster.

use crate::Finding;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};

/// Each edge pings the nodes, and its host is in the certificate of every cluster that allows edges.
pub const EDGES_MAX: usize = 64;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EdgeRecord {
    /// Unique among nodes and edges.
    pub name: String,
    pub host: String,
    /// The port on which the edge's daemon listens.
    pub port: u16,
    pub region: String,
    /// A self-signed CA certificate of the edge's key. No member trusts it.
    pub root_pem: String,
    pub joined_at: WallTime,
}

/// An edge's description of itself, which it sends with its pings. It is only shown to operators, and decides nothing.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EdgeStatus {
    /// The version of its daemon.
    pub version: String,
    /// The revision of its directory.
    pub revision: u64,
    pub findings: Vec<Finding>,
}

/// The last ping of an edge at one node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EdgeSeen {
    pub silent_ms: u64,
    pub status: EdgeStatus,
}
