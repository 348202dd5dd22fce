//! The request and the answer of `/v1/join` as the API describes them.

use serde::Serialize;
use utoipa::ToSchema;

/// A host's request to join the deployment. Mirrors `JoinRequest`.
#[derive(Serialize, ToSchema)]
#[schema(as = JoinRequest)]
#[serde(deny_unknown_fields)]
pub struct JoinRequestSchema {
    token: String,
    name: String,
    host: String,
    port: u16,
    region: String,
    zone: String,
    postgres_majors: Vec<u16>,
    /// The host's processor, such as `aarch64`. The default is `x86_64`.
    #[serde(default)]
    processor: String,
    pools: Vec<String>,
    /// A PKCS #10 request; the key stays on the host.
    csr_pem: String,
    /// A self-signed CA certificate of the same key, with the common name `pgstead node ID`. A deployment with node keys requires it.
    root_pem: Option<String>,
    /// The newest format version of the record that the host reads. A deployment that keeps sessions requires 6 or later.
    record_form: Option<u32>,
    /// Join as an edge, with a token that was made for one. An edge that joins again changes its name, address and region.
    #[serde(default)]
    edge: bool,
    /// Join as the witness, with a token that was made for one.
    #[serde(default)]
    witness: bool,
}

/// The response to a join request. Mirrors `JoinAnswer`.
#[derive(Serialize, ToSchema)]
#[schema(as = JoinAnswer)]
pub struct JoinAnswerSchema {
    #[schema(format = "uuid")]
    node: String,
    #[schema(format = "uuid")]
    deployment: String,
    ca_pem: String,
    /// Empty for an edge and a witness.
    cert_pem: String,
    peers: Vec<PeerSchema>,
    /// The recovery that the Raft group came from, if any.
    #[schema(format = "uuid")]
    recovery: Option<String>,
    keys: ListedKeysSchema,
    /// The certificates with which the new node proves itself to nodes that have not heard of it, in PEM.
    endorsements: Vec<String>,
    /// For an edge: the names of the nodes that have not confirmed that their certificates name its host.
    #[serde(default)]
    unconfirmed_nodes: Vec<String>,
}

/// The keys by which nodes accept each other.
#[derive(Serialize, ToSchema)]
#[schema(as = ListedKeys)]
pub struct ListedKeysSchema {
    /// The root certificate of each node in PEM, by the node's id.
    roots: std::collections::BTreeMap<String, String>,
    /// The ids of removed nodes.
    removed: Vec<String>,
    /// If true, a certificate from the deployment's CA no longer proves a node.
    enforced: bool,
}

/// Another node's address.
#[derive(Serialize, ToSchema)]
#[schema(as = Peer)]
pub struct PeerSchema {
    #[schema(format = "uuid")]
    node: String,
    host: String,
    port: u16,
}
