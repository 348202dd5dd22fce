//! A cluster's keys, certificates and passwords.

use crate::secret::Secret;
use crate::trust::authority::{Authorities, Authority};
use crate::trust::cluster::ClusterTrust;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterSecrets {
    /// The cluster's own CA: clients and members trust it, and it signs the server certificates.
    pub ca_cert_pem: String,
    pub ca_key_pem: Secret,
    /// The certificate that all members and gateways present until they sign their own. It is empty in the last stage of `trust`.
    pub server_cert_pem: String,
    pub server_key_pem: Secret,
    /// The hosts that the shared certificate names. The hosts' own certificates keep these names.
    pub server_hosts: BTreeSet<String>,
    /// Password of the spec's owner. It is empty if pgstead does not know it, as after an import.
    pub owner_password: Secret,
    /// The password of `pgstead_consumer`, the role for logical slots. `None` if the spec has no logical replication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer_password: Option<Secret>,
    /// The passwords of other roles, and the password changes that are pending.
    #[serde(default, skip_serializing_if = "RolePasswords::are_none")]
    pub roles: RolePasswords,
    #[serde(default, skip_serializing_if = "ClusterTrust::is_default")]
    pub trust: ClusterTrust,
}

impl ClusterSecrets {
    /// The CAs that prove the cluster's members and gateways.
    pub fn authorities(&self) -> Authorities<'_> {
        let current = Authority { cert_pem: &self.ca_cert_pem, key_pem: &self.ca_key_pem };
        Authorities { current, rotation: self.trust.rotation.as_ref() }
    }
}

/// The recorded passwords of roles other than the owner and `pgstead_consumer`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RolePasswords {
    /// The passwords of roles that pgstead created, or whose password an operator has given to pgstead.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub known: BTreeMap<String, Secret>,
    /// The roles, possibly including the owner, whose recorded password the leader must still set in Postgres.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub waiting: BTreeSet<String>,
}

impl RolePasswords {
    pub(crate) fn are_none(&self) -> bool {
        *self == Self::default()
    }
}
