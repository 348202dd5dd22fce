//! A node's identity on disk, and how the node describes itself to the record.

use super::command;
use super::config::NodeConfig;
use crate::pki::Pair;
use pgstead_api::backend::Peer;
use pgstead_types::record::{Deployment, NodeRecord, NodeService};
use pgstead_types::{DeploymentId, NodeId, RecoveryId, Secret, WallTime};
use serde::{Deserialize, Serialize};

/// Who this node is; in `secrets/`, because it holds the key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeIdentity {
    pub node: NodeId,
    pub deployment: DeploymentId,
    pub ca_pem: String,
    pub cert_pem: String,
    pub key_pem: Secret,
    /// Nodes that were there when this one joined.
    pub peers: Vec<Peer>,
    /// The recovery that the group came from which this node has joined, if any. Its store begins under that id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryId>,
}

impl NodeIdentity {
    pub fn pair(&self) -> Pair {
        Pair { cert_pem: self.cert_pem.clone(), key_pem: self.key_pem.clone() }
    }
}

/// What the first node records at its first start.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Founding {
    pub deployment: Deployment,
}

/// What a node says of itself in the record.
pub fn describe(config: &NodeConfig, node: NodeId, joined_at: WallTime) -> anyhow::Result<NodeRecord> {
    let mut majors = Vec::new();
    for bin in &config.postgres_bin {
        majors.push(command::postgres_major(bin).map_err(anyhow::Error::msg)?);
    }
    majors.sort_unstable();
    majors.dedup();
    Ok(NodeRecord {
        id: node,
        name: config.name.clone(),
        host: config.host.clone(),
        port: config.port,
        region: config.region.clone(),
        zone: config.zone.clone(),
        postgres_majors: majors,
        pools: config.pool.iter().map(|pool| pool.name.clone()).collect(),
        joined_at,
        service: NodeService::default(),
    })
}
