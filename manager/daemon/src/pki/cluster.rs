//! The certificates of a cluster. Its CA signs the server certificates of members and gateways. A node's key signs the certificates with
//! which that node's members and its gateway log in.

use super::error::PkiError;
use super::node_key::{NodeSigner, ROOT_NAME};
use super::parts::{Pair, host_name, issuer, named};
use super::validity::{short_lived, undated};
use pgstead_types::record::{ClusterRecord, ClusterSecrets};
use pgstead_types::routes::GatewaySigner;
use pgstead_types::trust::authority::Authority;
use pgstead_types::{Epoch, Incarnation, NodeId, Secret, WallTime};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    KeyPair, KeyUsagePurpose, NameConstraints, SanType,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The start of the common name of a cluster's CA. The cluster's name follows it.
pub const CA_NAME: &str = pgstead_types::trust::authority::CLUSTER_CA_PREFIX;
/// The start of the common name of a gateway's signer. With the node's id it fits the 63 bytes of `pg_stat_ssl.issuer_dn`.
const GATEWAY_NAME: &str = "pgstead gateway ";
/// A leaf is renewed daily, so it always has 29 days left when its daemon stops.
pub const RENEW_AFTER_MS: u64 = 24 * 3600 * 1000;

/// Repeats IP addresses as DNS names for old clients. libpq before 15 compares an address only with DNS names, and older versions of
/// node-postgres look for `localhost` instead. Other clients ignore these names.
fn names_for_old_clients(hosts: &BTreeSet<String>) -> Result<Vec<SanType>, PkiError> {
    let addresses = hosts.iter().map(String::as_str).filter(|host| host.parse::<IpAddr>().is_ok());
    let mut names: Vec<&str> = addresses.collect();
    if !names.is_empty() && !hosts.contains("localhost") {
        names.push("localhost");
    }
    names.into_iter().map(|name| Ok(SanType::DnsName(name.try_into()?))).collect()
}

fn server_params(cluster: &str, hosts: &BTreeSet<String>) -> Result<CertificateParams, PkiError> {
    let mut params = named(cluster)?;
    params.subject_alt_names = hosts.iter().map(|host| host_name(host)).collect::<Result<_, _>>()?;
    params.subject_alt_names.extend(names_for_old_clients(hosts)?);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.is_ca = IsCa::ExplicitNoCa;
    Ok(params)
}

/// Creates the shared server certificate, which all members and gateways present until the cluster's hosts sign their own.
pub fn make_server(ca: &Pair, cluster: &str, hosts: &BTreeSet<String>) -> Result<Pair, PkiError> {
    let key = pgstead_tls::generate_key()?;
    let cert = server_params(cluster, hosts)?.signed_by(&key, &issuer(&ca.cert_pem, &ca.key_pem)?)?;
    Ok(Pair { cert_pem: cert.pem(), key_pem: Secret::new(key.serialize_pem()) })
}

/// The signer and the names that a host's server certificate for one cluster must have.
pub struct LeafWanted<'a> {
    cluster: &'a str,
    signer: Authority<'a>,
    names: BTreeSet<String>,
}

impl<'a> LeafWanted<'a> {
    /// `hosts` are this node's own names. The names of the former shared certificate stay, because a balancer may rely on them.
    pub fn of<'h>(cluster: &'a ClusterRecord, hosts: impl IntoIterator<Item = &'h String>) -> Self {
        let mut names = cluster.secrets.server_hosts.clone();
        names.extend(cluster.spec.tls.names.iter().cloned());
        names.extend(hosts.into_iter().cloned());
        Self { cluster: &cluster.spec.name, signer: cluster.secrets.authorities().signer(), names }
    }

    /// Stands for the signer and the names, so that a daemon with thousands of leaves need not keep them.
    pub fn stamp(&self, hasher: &impl std::hash::BuildHasher) -> u64 {
        hasher.hash_one((self.signer.cert_pem, &self.names))
    }
}

/// A short-lived server certificate. It keeps its inputs, so that the check for a renewal parses nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Leaf {
    pub cert_pem: String,
    pub key_pem: Secret,
    signer_pem: String,
    names: BTreeSet<String>,
    signed_at: WallTime,
}

impl Leaf {
    /// Signs a leaf for the key of `before`, or for a new key. With the same key, a renewal changes only one of Postgres' files.
    pub fn sign(wanted: &LeafWanted<'_>, before: Option<&Leaf>, now: WallTime) -> Result<Self, PkiError> {
        let kept = before.and_then(|before| KeyPair::from_pem(before.key_pem.expose()).ok());
        let key = kept.map_or_else(pgstead_tls::generate_key, Ok)?;
        let mut params = server_params(wanted.cluster, &wanted.names)?;
        short_lived(&mut params, now);
        Ok(Self {
            cert_pem: params.signed_by(&key, &issuer(wanted.signer.cert_pem, wanted.signer.key_pem)?)?.pem(),
            key_pem: Secret::new(key.serialize_pem()),
            signer_pem: wanted.signer.cert_pem.to_string(),
            names: wanted.names.clone(),
            signed_at: now,
        })
    }

    /// False if the signer or the names have changed, if the leaf is a day old, or if a wrong clock dated it a day ahead.
    pub fn is_current(&self, wanted: &LeafWanted<'_>, now: WallTime) -> bool {
        self.signer_pem == wanted.signer.cert_pem
            && self.names == wanted.names
            && now.0.abs_diff(self.signed_at.0) < RENEW_AFTER_MS
    }
}

/// The signer of a member's replication certificates.
#[derive(Clone, Copy)]
pub enum ReplicaSigner<'a> {
    /// The cluster's CA, until every member trusts the node keys.
    Cluster(Authority<'a>),
    Node(&'a NodeSigner),
}

impl<'a> ReplicaSigner<'a> {
    pub fn of(secrets: &'a ClusterSecrets, node: &'a NodeSigner) -> Self {
        if secrets.trust.stage.has_own_leaves() {
            Self::Node(node)
        } else {
            Self::Cluster(secrets.authorities().signer())
        }
    }

    /// Creates a key and a replication certificate for one incarnation in one epoch. The leader's `pg_ident.conf` admits it by its subject.
    pub fn make(self, incarnation: Incarnation, epoch: Epoch) -> Result<Pair, PkiError> {
        let key = pgstead_tls::generate_key()?;
        Ok(Pair { cert_pem: self.sign(&key, incarnation, epoch)?, key_pem: Secret::new(key.serialize_pem()) })
    }

    /// Creates a replication certificate for an existing key.
    pub fn certify(self, key_pem: &Secret, incarnation: Incarnation, epoch: Epoch) -> Result<String, PkiError> {
        self.sign(&KeyPair::from_pem(key_pem.expose())?, incarnation, epoch)
    }

    fn sign(self, key: &KeyPair, incarnation: Incarnation, epoch: Epoch) -> Result<String, PkiError> {
        let mut params = named(&format!("{incarnation}.e{epoch}"))?;
        undated(&mut params);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.is_ca = IsCa::ExplicitNoCa;
        let cert = match self {
            Self::Cluster(ca) => params.signed_by(key, &issuer(ca.cert_pem, ca.key_pem)?)?,
            Self::Node(node) => params.signed_by(key, node.issuer())?,
        };
        Ok(cert.pem())
    }

    /// Whether a certificate names this signer as its issuer.
    pub fn is_issuer_of(self, cert_pem: &str) -> bool {
        let own = match self {
            Self::Cluster(ca) => ca.cert_pem,
            Self::Node(node) => node.root_pem(),
        };
        // Both kinds of signer are self-signed, so their issuer is their subject.
        issuer_name(cert_pem).is_some_and(|name| Some(name) == issuer_name(own))
    }
}

fn issuer_name(cert_pem: &str) -> Option<Vec<u8>> {
    let der = CertificateDer::from_pem_slice(cert_pem.as_bytes()).ok()?;
    let (_, cert) = X509Certificate::from_der(&der).ok()?;
    Some(cert.issuer().as_raw().to_vec())
}

/// Creates a signing key for this node's gateway. Members accept only subjects below `O=gateway` from it, so it cannot make a replication
/// certificate.
pub fn make_gateway_signer(node: &NodeSigner) -> Result<GatewaySigner, PkiError> {
    let mut params = named(&format!("{GATEWAY_NAME}{}", node.node()))?;
    undated(&mut params);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let mut below = DistinguishedName::new();
    below.push(DnType::OrganizationName, "gateway");
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DirectoryName(below)],
        excluded_subtrees: Vec::new(),
    });
    let key = pgstead_tls::generate_key()?;
    let certificate_pem = params.signed_by(&key, node.issuer())?.pem();
    Ok(GatewaySigner { certificate_pem, key_pem: Secret::new(key.serialize_pem()) })
}

/// The issuers of a node's client certificates, as `pg_stat_ssl.issuer_dn` shows them: its root and its gateway's signer.
pub fn issuers_of(node: NodeId) -> [String; 2] {
    [ROOT_NAME, GATEWAY_NAME].map(|name| format!("/CN={name}{node}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::MemberId;

    const HOUR_MS: i64 = 3_600_000;

    fn ca(name: &str) -> Pair {
        let mut params = named(name).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let key = pgstead_tls::generate_key().unwrap();
        Pair { cert_pem: params.self_signed(&key).unwrap().pem(), key_pem: Secret::new(key.serialize_pem()) }
    }

    fn authority(ca: &Pair) -> Authority<'_> {
        Authority { cert_pem: &ca.cert_pem, key_pem: &ca.key_pem }
    }

    fn wanted<'a>(ca: &'a Pair, host: &str) -> LeafWanted<'a> {
        LeafWanted { cluster: "app", signer: authority(ca), names: [host.to_string()].into() }
    }

    fn hour(count: i64) -> WallTime {
        WallTime(1_800_000_000_000 + count * HOUR_MS)
    }

    #[test]
    fn a_leaf_is_renewed_daily_and_for_another_signer_or_name() {
        let (old, new) = (ca("old"), ca("new"));
        let leaf = Leaf::sign(&wanted(&old, "db1"), None, hour(0)).unwrap();
        for (hours, current) in [(0, true), (23, true), (-2, true), (24, false), (365 * 24, false), (-24, false)] {
            assert_eq!(leaf.is_current(&wanted(&old, "db1"), hour(hours)), current, "after {hours} hours");
        }
        assert!(!leaf.is_current(&wanted(&new, "db1"), hour(0)));
        assert!(!leaf.is_current(&wanted(&old, "db2"), hour(0)));
    }

    #[test]
    fn a_renewal_keeps_the_key_unless_it_is_unreadable() {
        let ca = ca("test");
        let first = Leaf::sign(&wanted(&ca, "db1"), None, hour(0)).unwrap();
        let second = Leaf::sign(&wanted(&ca, "db2"), Some(&first), hour(24)).unwrap();
        assert!(second.key_pem == first.key_pem && second.cert_pem != first.cert_pem);
        let damaged = Leaf { key_pem: Secret::new("no key"), ..first };
        let third = Leaf::sign(&wanted(&ca, "db1"), Some(&damaged), hour(48)).unwrap();
        assert!(KeyPair::from_pem(third.key_pem.expose()).is_ok());
    }

    #[test]
    fn a_replication_certificate_names_its_signer() {
        let ca = ca("test");
        let node = NodeSigner::new(NodeId::from_u128(1), &self::ca("node").key_pem).unwrap();
        let (before, after) = (ReplicaSigner::Cluster(authority(&ca)), ReplicaSigner::Node(&node));
        let incarnation = Incarnation { member: MemberId::from_u128(2), number: 1 };
        let pair = before.make(incarnation, Epoch(3)).unwrap();
        assert!(before.is_issuer_of(&pair.cert_pem) && !after.is_issuer_of(&pair.cert_pem));
        let again = after.certify(&pair.key_pem, incarnation, Epoch(3)).unwrap();
        assert!(after.is_issuer_of(&again) && !before.is_issuer_of(&again));
        assert!(!after.is_issuer_of("no certificate"));
    }

    #[test]
    fn postgres_shows_the_whole_name_of_each_issuer() {
        assert!(issuers_of(NodeId::from_u128(u128::MAX)).iter().all(|name| name.len() <= 63));
    }
}
