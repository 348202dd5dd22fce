//! The parts that all kinds of certificates share: subjects, host names, issuers and random values.

use super::error::PkiError;
use pgstead_types::Secret;
use pgstead_types::trust::authority::Authority;
use rcgen::{CertificateParams, DistinguishedName, DnType, Issuer, KeyPair, SanType};
use rustix::rand::{GetRandomFlags, getrandom};
use std::net::IpAddr;

/// A certificate and its key, in PEM.
#[derive(Clone, Debug)]
pub struct Pair {
    pub cert_pem: String,
    pub key_pem: Secret,
}

impl Pair {
    /// This pair as a CA.
    pub fn authority(&self) -> Authority<'_> {
        Authority { cert_pem: &self.cert_pem, key_pem: &self.key_pem }
    }
}

/// The parameters of a certificate with this common name. It lasts until 2124, unless the caller sets other dates.
pub fn named(common_name: &str) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::new(Vec::new())?;
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    params.distinguished_name = name;
    params.not_before = rcgen::date_time_ymd(2024, 1, 1);
    params.not_after = rcgen::date_time_ymd(2124, 1, 1);
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

pub fn issuer(ca_cert_pem: &str, ca_key_pem: &Secret) -> Result<Issuer<'static, KeyPair>, PkiError> {
    let key = KeyPair::from_pem(ca_key_pem.expose())?;
    Ok(Issuer::from_ca_cert_pem(ca_cert_pem, key)?)
}

pub fn host_name(host: &str) -> Result<SanType, PkiError> {
    Ok(match host.parse::<IpAddr>() {
        Ok(address) => SanType::IpAddress(address),
        Err(_) => SanType::DnsName(host.try_into()?),
    })
}

/// 256 random bits from the kernel.
pub fn random_bytes() -> [u8; 32] {
    let mut bytes = [0u8; 32];
    let filled = getrandom(&mut bytes[..], GetRandomFlags::empty()).expect("the system's random source answers");
    assert_eq!(filled, bytes.len(), "requests of up to 256 bytes are filled whole");
    bytes
}
