//! An edge is a host with only a gateway. It has no vote, no copy of the record, and no key of a cluster.

use crate::time::WallTime;
use serde::{Deserialize, Serialize};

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
