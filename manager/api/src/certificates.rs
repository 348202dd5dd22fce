//! The requests about CAs and users' own certificates, and the interface through which the daemon serves them.

use crate::backend_answers::rejected::Rejected;
use crate::schema::ToSchema;
use crate::view::{CaView, CertificateView};
use async_trait::async_trait;
use pgstead_types::{ClusterId, NodeId, Secret};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// In each method, `cluster` is `None` for the deployment's CA.
#[async_trait]
pub trait CertificateService: Send + Sync {
    async fn show_ca(&self, cluster: Option<ClusterId>) -> Result<CaView, Rejected>;
    /// Refuses a switch or a retirement while a node outside `without` has not loaded the previous step.
    async fn take_ca_step(
        &self,
        cluster: Option<ClusterId>,
        step: CaStep,
        without: BTreeSet<NodeId>,
    ) -> Result<(), Rejected>;
    /// Returns `None` if the cluster has no certificate of the user.
    fn show_certificate(&self, cluster: ClusterId) -> Result<Option<CertificateView>, Rejected>;
    /// Records nothing if the cluster has this certificate already.
    async fn set_certificate(&self, cluster: ClusterId, body: CertificateBody) -> Result<CertificateView, Rejected>;
    async fn remove_certificate(&self, cluster: ClusterId) -> Result<(), Rejected>;
}

/// `rotate` announces a new CA. `switch` makes it sign, and `back` undoes that. `retire` deletes the old CA.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CaStep {
    Rotate,
    Switch,
    Back,
    Retire,
}

/// One step of the rotation of a CA.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CaStepBody {
    pub step: CaStep,
    /// Nodes, by name or id, that `switch` and `retire` do not wait for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without: Vec<String>,
}

/// A certificate for the names in the spec's `tls.names`.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CertificateBody {
    /// The server's certificate in PEM, followed by its intermediates. If the root follows too, connection strings come with it.
    pub chain_pem: String,
    /// The key in PEM, without a passphrase.
    #[schema(value_type = String)]
    pub key_pem: Secret,
    /// If true, clients that send no server name get this certificate too. Clients send none when they connect to an IP address.
    #[serde(default)]
    pub without_sni: bool,
}
