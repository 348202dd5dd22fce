//! The client's calls about the rules for clients.

use super::{Client, ClientError};
use crate::percent::encode;
use crate::view::{AdmissionView, ClientsView};
use std::net::IpAddr;

impl Client {
    /// The cluster's rules for clients, and its open sessions.
    pub async fn clients(&self, cluster: &str) -> Result<ClientsView, ClientError> {
        self.get(&format!("/v1/clusters/{}/clients", encode(cluster))).await
    }

    /// Without `database`, it asks about the cluster's own database.
    pub async fn check_client(
        &self,
        cluster: &str,
        address: IpAddr,
        role: &str,
        database: Option<&str>,
    ) -> Result<AdmissionView, ClientError> {
        let (cluster, address, role) = (encode(cluster), encode(&address.to_string()), encode(role));
        let database = database.map(|name| format!("&database={}", encode(name))).unwrap_or_default();
        self.get(&format!("/v1/clusters/{cluster}/clients/check?address={address}&role={role}{database}")).await
    }
}
