//! CAs and users' own certificates as the API shows them. No view has a key.

use super::{ClusterRef, NodeRef};
use crate::schema::ToSchema;
use serde::{Deserialize, Serialize};

/// The CA of the deployment or of one cluster, and the state of its rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CaView {
    /// `null` for the deployment's CA.
    pub cluster: Option<ClusterRef>,
    pub phase: CaPhase,
    /// `null` while no rotation is in progress.
    pub phase_began_at: Option<String>,
    /// One CA, or the old and the new one during a rotation.
    pub authorities: Vec<AuthorityView>,
    /// The bundle that clients must trust.
    pub ca_pem: String,
    /// The nodes that have not loaded the current phase. `null` if the controller did not answer.
    pub waiting_for: Option<Vec<CaWaitView>>,
    /// The clients that refused a gateway's certificate since that gateway started, the newest first. Only clusters have this list.
    pub distrusting: Vec<DistrustView>,
}

/// `steady`: there is one CA. `announced`: bundles hold two, and the old one signs. `switched`: the new one signs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CaPhase {
    Steady,
    Announced,
    Switched,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuthorityView {
    pub subject: String,
    /// The SHA-256 of the certificate, in hexadecimal.
    pub sha256: String,
    pub not_before: String,
    pub not_after: String,
    /// This CA signs the server certificates now.
    pub signs: bool,
}

/// A node that has not loaded the current phase of a rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CaWaitView {
    pub node: NodeRef,
    pub reachable: bool,
    /// The parts that are behind, such as `gateway` or a member's name.
    pub parts: Vec<String>,
}

/// An address whose client ended a TLS handshake with an alert about the certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DistrustView {
    pub address: String,
    pub last_at: String,
    /// The node of the gateway that received the last alert.
    pub node: NodeRef,
}

/// The user's own certificate of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CertificateView {
    pub subject: String,
    pub issuer: String,
    /// The SHA-256 of the certificate, in hexadecimal.
    pub sha256: String,
    pub not_before: String,
    /// The earliest end of a certificate in the chain.
    pub not_after: String,
    /// The DNS names and addresses in the certificate.
    pub names: Vec<String>,
    /// The names of the spec's `tls.names` that the certificate covers.
    pub presented_for: Vec<String>,
    /// Clients that send no server name get this certificate too.
    pub without_sni: bool,
    pub warnings: Vec<String>,
}
