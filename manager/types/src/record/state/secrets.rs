//! A cluster's keys, certificates and passwords.

use crate::secret::Secret;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Keys and passwords of one cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterSecrets {
    /// The cluster's own CA: clients and members trust it, and it signs replication certificates.
    pub ca_cert_pem: String,
    pub ca_key_pem: Secret,
    /// The one server certificate that members and gateways present alike, so that SCRAM's channel binding passes through.
    pub server_cert_pem: String,
    pub server_key_pem: Secret,
    /// Hosts that the server certificate names.
    pub server_hosts: BTreeSet<String>,
    /// Password of the spec's owner.
    pub owner_password: Secret,
    /// Password of the role that consumers of logical slots log in as. `None` where the spec asks for none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer_password: Option<Secret>,
    /// Of further roles, and which are to get theirs.
    #[serde(default, skip_serializing_if = "RolePasswords::are_none")]
    pub roles: RolePasswords,
}

/// Passwords beyond the owner's and the consumers'.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RolePasswords {
    /// Of roles that were made by pgstead, or whose password it was told.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub known: BTreeMap<String, Secret>,
    /// Roles, the owner too, that are to get theirs, whatever they have now.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub waiting: BTreeSet<String>,
}

impl RolePasswords {
    pub(crate) fn are_none(&self) -> bool {
        *self == Self::default()
    }
}
