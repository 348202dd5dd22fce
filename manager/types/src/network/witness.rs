//! The witness: a host at a third place that votes in the Raft group, and gets the Raft log only in sealed form.

use crate::secret::Secret;
use crate::survival::Place;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};

/// A witness is not in `Record::nodes`, the node keys or the directory. So no member, gateway or node takes it for a full node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WitnessRecord {
    pub id: crate::ids::NodeId,
    /// Unique among nodes and edges.
    pub name: String,
    pub host: String,
    /// The port on which its daemon listens.
    pub port: u16,
    pub region: String,
    pub zone: String,
    /// A self-signed CA certificate of the witness's own key.
    pub root_pem: String,
    /// Seals the entries and snapshots that the witness stores. Only keepers have it.
    pub key: Secret,
    pub joined_at: WallTime,
}

impl WitnessRecord {
    pub fn place(&self) -> Place {
        Place { region: self.region.clone(), zone: self.zone.clone() }
    }
}
