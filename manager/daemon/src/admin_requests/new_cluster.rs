//! The secrets of a new cluster.

use crate::controller::certificates::server_hosts;
use crate::pki;
use pgstead_types::record::{ClusterSecrets, Record, RolePasswords};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::trust::cluster::{ClusterTrust, TrustStage};
use pgstead_types::{Secret, WallTime};
use std::collections::{BTreeMap, BTreeSet};

/// A new cluster's CA and passwords. It gets a shared server certificate only while some node or gateway may need one.
pub(crate) fn make_secrets(
    record: &Record,
    spec: &ClusterSpec,
    now: WallTime,
) -> Result<ClusterSecrets, pki::PkiError> {
    let name = &spec.name;
    let ca = pki::authority::make_ca_at(&pki::authority::cluster_ca_name(name), now)?;
    let (stage, hosts, server) = if record.trust.allows_own_leaves() {
        (TrustStage::NodeKeys, BTreeSet::new(), pki::Pair { cert_pem: String::new(), key_pem: Secret::default() })
    } else {
        let hosts = server_hosts(record);
        let server = pki::make_server(&ca, name, &hosts)?;
        (TrustStage::Shared, hosts, server)
    };
    Ok(ClusterSecrets {
        trust: ClusterTrust { stage, ..ClusterTrust::default() },
        ca_cert_pem: ca.cert_pem,
        ca_key_pem: ca.key_pem,
        server_cert_pem: server.cert_pem,
        server_key_pem: server.key_pem,
        server_hosts: hosts,
        owner_password: pki::random_secret(),
        consumer_password: spec.logical_replication.then(pki::random_secret),
        roles: RolePasswords { known: passwords_for(spec), ..RolePasswords::default() },
    })
}

/// Generates a password for each login role of the spec, except the owner.
pub(crate) fn passwords_for(spec: &ClusterSpec) -> BTreeMap<String, Secret> {
    let log_in = spec.roles.iter().filter(|(name, role)| role.logs_in() && **name != spec.owner);
    log_in.map(|(name, _)| (name.clone(), pki::random_secret())).collect()
}
