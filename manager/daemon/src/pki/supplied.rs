//! Checks a certificate chain and a key that a user supplies, for a cluster's gateways or for the API.
//! It refuses every mistake that would otherwise show only as a failed handshake of some client.

use super::summary::Summary;
use base64::Engine;
use pgstead_types::trust::cluster::OwnCertificate;
use pgstead_types::{Secret, WallTime};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use std::sync::Arc;
use x509_parser::error::X509Error;
use x509_parser::oid_registry::{OID_SIG_ED448, OID_SIG_ED25519};
use x509_parser::prelude::{FromDer, X509Certificate};

/// Real chains have two to four certificates. More is a bundle of CAs.
const CHAIN_MAX: usize = 8;
/// The chain is in the record and in every route, and is sent in every handshake.
const CHAIN_BYTES_MAX: usize = 32 * 1024;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    #[error(
        "the chain holds no readable certificate; expected PEM that begins with -----BEGIN CERTIFICATE-----. Convert \
         DER or PKCS #12 with openssl first"
    )]
    NoCertificate,
    #[error(
        "the certificate and the key are swapped: the certificate's file holds a private key, and the key's file holds \
         a certificate"
    )]
    Swapped,
    #[error("the certificate's file holds only a private key; expected the certificate, followed by its intermediates")]
    OnlyKey,
    #[error("certificate {0} of the chain is damaged; expected X.509 in PEM: copy the file again")]
    Damaged(usize),
    #[error(
        "the chain is too long; expected the server's certificate and its intermediates: at most {CHAIN_MAX} \
         certificates and {CHAIN_BYTES_MAX} bytes"
    )]
    TooLong,
    #[error("the key is encrypted; expected a key without a passphrase: decrypt it with `openssl pkey -in FILE`")]
    EncryptedKey,
    #[error("the key file holds no readable private key; expected PEM with a line such as -----BEGIN PRIVATE KEY-----")]
    NoKey,
    #[error("the type of the key is not supported; expected RSA with 2048 to 4096 bits, or ECDSA with P-256 or P-384")]
    KeyType,
    #[error(
        "the certificate uses Ed25519 or Ed448, which many drivers cannot use for channel binding; expected RSA or \
         ECDSA, for the key and for the issuer's signature"
    )]
    Edwards,
    #[error("the key does not belong to the certificate of {0}; expected the key for which the certificate was issued")]
    WrongKey(String),
    #[error(
        "the chain is in the wrong order: {0}; expected the server's certificate first, and each certificate followed \
         by its issuer"
    )]
    Order(String),
    #[error(
        "the chain is broken: {subject} was issued by {issuer}, but the next certificate, of {next}, did not sign it; \
         expected the intermediates that came with the certificate"
    )]
    Broken { subject: String, issuer: String, next: String },
    #[error("the certificate of {subject} expired at {at}; expected a current one: renew it")]
    Expired { subject: String, at: WallTime },
    #[error("the certificate of {subject} is not valid before {at}; wait until then, or check the clocks")]
    NotYetValid { subject: String, at: WallTime },
    #[error("the certificate is not for servers; expected the extended key usage serverAuth")]
    NotForServers,
}

/// A chain and a key that passed the checks.
pub struct Supplied {
    /// The PEM texts are rewritten, so a key in the chain's file never becomes part of the public chain.
    pub certificate: OwnCertificate,
    pub certified: Arc<CertifiedKey>,
}

pub fn check(chain_pem: &str, key_pem: &Secret, now: WallTime) -> Result<Supplied, Unusable> {
    let mut ders = read_chain(chain_pem)?;
    if ders.is_empty() && chain_pem.contains("PRIVATE KEY-----") {
        let is_swapped = key_pem.expose().contains("-----BEGIN CERTIFICATE-----");
        return Err(if is_swapped { Unusable::Swapped } else { Unusable::OnlyKey });
    }
    let mut chain = Vec::new();
    for (place, der) in ders.iter().enumerate() {
        let parsed = X509Certificate::from_der(der).ok().zip(Summary::of_der(der));
        let ((_, parsed), summary) = parsed.ok_or(Unusable::Damaged(place + 1))?;
        chain.push(Link { parsed, summary });
    }
    let (Some(leaf), Some(last)) = (chain.first(), chain.last()) else { return Err(Unusable::NoCertificate) };
    check_use(&leaf.parsed)?;
    let (key_pem, key) = read_key(key_pem)?;
    check_key(&chain, &*key)?;
    check_links(&chain)?;
    chain.iter().try_for_each(|link| check_dates(&link.summary, now))?;

    let has_root = last.summary.subject == last.summary.issuer;
    let (names, not_before) = (leaf.summary.names.clone(), leaf.summary.not_before);
    let not_after = chain.iter().map(|link| link.summary.not_after).min().unwrap_or(leaf.summary.not_after);
    drop(chain);
    let root_pem = ders.last().filter(|_| has_root).map(|root| pem("CERTIFICATE", root));
    // A client must have the root already, so the handshake does not carry it.
    if has_root && ders.len() > 1 {
        ders.pop();
    }
    let chain_pem = ders.iter().map(|der| pem("CERTIFICATE", der)).collect();
    Ok(Supplied {
        certificate: OwnCertificate { chain_pem, key_pem, without_sni: false, not_before, not_after, names, root_pem },
        certified: Arc::new(CertifiedKey::new(ders, key)),
    })
}

struct Link<'a> {
    parsed: X509Certificate<'a>,
    summary: Summary,
}

/// Removes byte-order marks, also those that joining two files leaves in the middle.
fn clean(text: &str) -> String {
    text.replace('\u{feff}', "").replace("\r\n", "\n").replace("----------BEGIN", "-----\n-----BEGIN")
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines = der.chunks(48).map(|chunk| base64::engine::general_purpose::STANDARD.encode(chunk) + "\n");
    format!("-----BEGIN {label}-----\n{}-----END {label}-----\n", lines.collect::<String>())
}

fn read_chain(text: &str) -> Result<Vec<CertificateDer<'static>>, Unusable> {
    let mut ders = Vec::new();
    for der in CertificateDer::pem_slice_iter(clean(text).as_bytes()) {
        let der = der.map_err(|_| Unusable::Damaged(ders.len() + 1))?;
        // `cat cert.pem fullchain.pem` repeats the server's certificate.
        if !ders.contains(&der) {
            ders.push(der);
        }
    }
    match ders.len() > CHAIN_MAX || ders.iter().map(|der| der.len()).sum::<usize>() > CHAIN_BYTES_MAX {
        true => Err(Unusable::TooLong),
        false => Ok(ders),
    }
}

fn read_key(text: &Secret) -> Result<(Secret, Arc<dyn SigningKey>), Unusable> {
    let text = clean(text.expose());
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(Unusable::EncryptedKey);
    }
    let der = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| Unusable::NoKey)?;
    let label = match der {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    let key = ring::sign::any_supported_type(&der).map_err(|_| Unusable::KeyType)?;
    Ok((Secret::new(pem(label, der.secret_der())), key))
}

fn check_use(leaf: &X509Certificate<'_>) -> Result<(), Unusable> {
    let used = [&leaf.public_key().algorithm.algorithm, &leaf.signature_algorithm.algorithm];
    if used.into_iter().any(|oid| *oid == OID_SIG_ED25519 || *oid == OID_SIG_ED448) {
        return Err(Unusable::Edwards);
    }
    match leaf.extended_key_usage() {
        Ok(Some(usage)) if !usage.value.server_auth && !usage.value.any => Err(Unusable::NotForServers),
        _ => Ok(()),
    }
}

fn check_key(chain: &[Link<'_>], key: &dyn SigningKey) -> Result<(), Unusable> {
    let public = key.public_key().ok_or(Unusable::KeyType)?;
    match chain.iter().position(|link| link.parsed.public_key().raw == public.as_ref()) {
        Some(0) => Ok(()),
        Some(place) => Err(Unusable::Order(format!("the key belongs to certificate {}", place + 1))),
        None => Err(Unusable::WrongKey(chain.first().map(|leaf| leaf.summary.subject.clone()).unwrap_or_default())),
    }
}

fn check_links(chain: &[Link<'_>]) -> Result<(), Unusable> {
    for (place, (link, next)) in chain.iter().zip(chain.iter().skip(1)).enumerate() {
        if has_signed(next, link) {
            continue;
        }
        let Summary { subject, issuer, .. } = link.summary.clone();
        return Err(match chain.iter().position(|other| has_signed(other, link)) {
            Some(found) => {
                Unusable::Order(format!("certificate {} was issued by certificate {}", place + 1, found + 1))
            }
            None => Unusable::Broken { subject, issuer, next: next.summary.subject.clone() },
        });
    }
    Ok(())
}

fn has_signed(issuer: &Link<'_>, link: &Link<'_>) -> bool {
    // Clients may know a signature algorithm that this build cannot verify. The names then decide.
    issuer.summary.subject == link.summary.issuer
        && matches!(
            link.parsed.verify_signature(Some(issuer.parsed.public_key())),
            Ok(()) | Err(X509Error::SignatureUnsupportedAlgorithm)
        )
}

fn check_dates(summary: &Summary, now: WallTime) -> Result<(), Unusable> {
    let subject = summary.subject.clone();
    match () {
        () if now > summary.not_after => Err(Unusable::Expired { subject, at: summary.not_after }),
        () if now < summary.not_before => Err(Unusable::NotYetValid { subject, at: summary.not_before }),
        () => Ok(()),
    }
}

#[cfg(test)]
pub mod tests;
