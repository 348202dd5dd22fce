//! The certificate that a node presents to API clients. The deployment's CA signs it, and it always has the node's own key.

use super::error::PkiError;
use super::parts::{host_name, issuer, named};
use super::presented::{NODE_URI, PublicKey};
use super::validity::short_lived;
use pgstead_types::trust::authority::Authority;
use pgstead_types::{NodeId, Secret, WallTime};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, SanType};
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug)]
pub enum Lifetime {
    /// Until 2124. Daemons of older builds check the dates of their peers, so this applies until the key list is enforced.
    Century,
    /// A month from the given time.
    Month(WallTime),
}

/// Creates a node's key.
pub fn make_key() -> Result<Secret, PkiError> {
    Ok(Secret::new(pgstead_tls::generate_key()?.serialize_pem()))
}

/// Creates a joining node's certificate signing request. The signer takes only the key from the request, and sets the names itself.
pub fn make_request(key_pem: &Secret) -> Result<String, PkiError> {
    let key = KeyPair::from_pem(key_pem.expose())?;
    Ok(CertificateParams::new(Vec::new())?.serialize_request(&key)?.pem()?)
}

/// Signs a certificate that names a node and its hosts. Returns it in PEM.
pub fn sign(
    ca: Authority<'_>,
    node: NodeId,
    key: &PublicKey,
    hosts: &BTreeSet<String>,
    lifetime: Lifetime,
) -> Result<String, PkiError> {
    let mut params = named(&format!("node {node}"))?;
    params.subject_alt_names = hosts.iter().map(|host| host_name(host)).collect::<Result<_, _>>()?;
    params.subject_alt_names.push(SanType::URI(format!("{NODE_URI}{node}").as_str().try_into()?));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.is_ca = IsCa::ExplicitNoCa;
    if let Lifetime::Month(now) = lifetime {
        short_lived(&mut params, now);
    }
    Ok(params.signed_by(&key.to_sign()?, &issuer(ca.cert_pem, ca.key_pem)?)?.pem())
}
