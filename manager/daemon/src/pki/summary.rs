//! The fields of a certificate that an operator asks about: its names, its dates and its fingerprint.

use pgstead_types::WallTime;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use sha2::{Digest, Sha256};
use std::net::IpAddr;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    pub subject: String,
    pub issuer: String,
    /// The DNS names and IP addresses among the subject alternative names.
    pub names: Vec<String>,
    pub not_before: WallTime,
    pub not_after: WallTime,
    /// The SHA-256 of the certificate, in hexadecimal.
    pub sha256: String,
}

impl Summary {
    /// Reads the first certificate of `pem`.
    pub fn of_pem(pem: &str) -> Option<Self> {
        Self::of_der(&CertificateDer::from_pem_slice(pem.as_bytes()).ok()?)
    }

    pub fn of_der(der: &[u8]) -> Option<Self> {
        let (_, cert) = X509Certificate::from_der(der).ok()?;
        let alternative = cert.subject_alternative_name().ok()?;
        let names = alternative.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
            GeneralName::IPAddress(octets) => address(octets).map(|address| address.to_string()),
            _ => None,
        });
        Some(Self {
            subject: cert.subject().to_string(),
            issuer: cert.issuer().to_string(),
            names: names.collect(),
            not_before: WallTime(cert.validity().not_before.timestamp().saturating_mul(1000)),
            not_after: WallTime(cert.validity().not_after.timestamp().saturating_mul(1000)),
            sha256: Sha256::digest(der).iter().map(|byte| format!("{byte:02x}")).collect(),
        })
    }
}

fn address(octets: &[u8]) -> Option<IpAddr> {
    let four = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    four.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()
}
