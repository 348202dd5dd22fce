//! The node's identity file, and the description of the node that goes into the record.

use super::config::NodeConfig;
use super::installations::Installations;
use crate::pki::node_key::NodeSigner;
use crate::pki::{Pair, PkiError};
use pgstead_api::backend::Peer;
use pgstead_types::Processor;
use pgstead_types::record::{Deployment, NodeRecord, NodeService};
use pgstead_types::{DeploymentId, NodeId, RecoveryId, Secret, WallTime};
use serde::{Deserialize, Serialize};

/// The node's id and certificate. The file is in `secrets/`, because it contains the private key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeIdentity {
    pub node: NodeId,
    pub deployment: DeploymentId,
    pub ca_pem: String,
    pub cert_pem: String,
    pub key_pem: Secret,
    /// The nodes that the deployment had when this node joined.
    pub peers: Vec<Peer>,
    /// The id of the last quorum recovery before this node joined, if there was one. The node's Raft store is created with that id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryId>,
}

impl NodeIdentity {
    pub fn pair(&self) -> Pair {
        Pair { cert_pem: self.cert_pem.clone(), key_pem: self.key_pem.clone() }
    }

    pub fn signer(&self) -> Result<NodeSigner, PkiError> {
        NodeSigner::new(self.node, &self.key_pem)
    }
}

/// The deployment's initial state, which the first node puts into the record at its first start.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Founding {
    pub deployment: Deployment,
}

/// Builds this node's entry for the record from its configuration and its installed Postgres versions.
pub fn describe(config: &NodeConfig, node: NodeId, joined_at: WallTime) -> anyhow::Result<NodeRecord> {
    Ok(NodeRecord {
        id: node,
        name: config.name.clone(),
        host: config.host.clone(),
        port: config.port,
        region: config.region.clone(),
        zone: config.zone.clone(),
        labels: Default::default(),
        client_address: None,
        processor: Processor::OWN,
        postgres_majors: Installations::find(config)?.by_major.into_keys().collect(),
        pools: config.pool.iter().map(|pool| pool.name.clone()).collect(),
        joined_at,
        service: NodeService::default(),
    })
}
