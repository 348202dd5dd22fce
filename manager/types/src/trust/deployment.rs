//! The deployment's trust: the key of each node, and the rotation of the deployment's CA.

use super::authority::Rotation;
use super::lock_out::LockOuts;
use crate::ids::NodeId;
use crate::shared_map::SharedMap;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DeploymentTrust {
    /// Grows with every change of keys, CAs or certificates. Nodes report the serial that they have loaded.
    pub serial: u64,
    #[serde(default)]
    pub node_keys: SharedMap<NodeId, NodeKey>,
    /// If true, nodes accept each other by their keys only, and no longer by the deployment's CA.
    #[serde(default)]
    pub keys_enforced: bool,
    /// A node enforces keys once it has loaded this serial. It is 0 if every node has enforced them from its start.
    #[serde(default)]
    pub enforced_serial: u64,
    /// If true, every running gateway was seen to rebind SCRAM. It stays true, because a host of an older build cannot join.
    #[serde(default)]
    pub gateways_rebind: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<Rotation>,
    #[serde(default, skip_serializing_if = "LockOuts::is_default")]
    pub lock_outs: LockOuts,
    /// The names of the removed nodes that were edges or witnesses, and so have held no secret.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub removed_edges: BTreeMap<NodeId, String>,
}

/// The public half of a node's key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeKey {
    /// A self-signed CA certificate of the key. Members have it in their `ssl_ca_file`.
    pub root_pem: String,
    /// The trust serial with which the key was recorded.
    pub serial: u64,
}

impl DeploymentTrust {
    /// Whether clusters may leave their shared certificate. New clusters then start without one.
    pub fn allows_own_leaves(&self) -> bool {
        self.keys_enforced && self.gateways_rebind
    }

    /// The roots of all nodes in PEM, in the order of their ids.
    pub fn node_roots(&self) -> String {
        self.node_keys.values().map(|key| format!("{}\n", key.root_pem.trim_end())).collect()
    }
}
