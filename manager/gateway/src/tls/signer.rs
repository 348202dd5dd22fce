//! Signs the certificates that the gateway presents to members. They carry the client's address to `pg_stat_ssl.client_dn`.
//! A common name logs in as that role without a password, so only the gateway and roles with a checked certificate get one.

use super::pem::{Unusable, read_certified_key};
use super::provider::{PROVIDER, fill_random};
use pgstead_types::routes::GatewaySigner;
use pgstead_types::spec::GATEWAY_ROLE;
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, date_time_ymd};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

/// A certificate takes about 1 KiB here. One that is not kept costs the next login one signature.
const CERTIFICATES_MAX: usize = 2048;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Subject {
    /// `O=gateway, L=<address>`: a client that still has to give its password.
    Client(IpAddr),
    /// `O=gateway, L=<address>, CN=<role>`: a client whose own certificate the gateway has checked.
    Proven(IpAddr, String),
    /// `O=gateway, OU=pool`: a backend that many clients share. It has `CN=<role>` if the gateway checks their certificates.
    Pool(Option<String>),
    /// `O=gateway, CN=pgstead_gateway`: the gateway itself, which reads a verifier.
    Gateway,
    /// `O=gateway, CN=pgstead_follower`: a follower whose own certificate the gateway has checked.
    Follower,
    /// `O=gateway, OU=tunnel`: the gateway towards another gateway.
    Tunnel,
}

pub struct Signer {
    issuer: Issuer<'static, KeyPair>,
    /// The signer's own certificate. Members know only the node's root.
    chain: Vec<CertificateDer<'static>>,
    /// All signed certificates share this key, which exists only in memory.
    key: KeyPair,
    tls_key: Arc<dyn SigningKey>,
    signed: Mutex<HashMap<Subject, Arc<CertifiedKey>>>,
}

impl Signer {
    pub fn new(source: &GatewaySigner) -> Result<Self, Unusable> {
        let certified = read_certified_key(&source.certificate_pem, &source.key_pem)?;
        let signing_key = KeyPair::from_pem(source.key_pem.expose()).map_err(|_| Unusable::Key)?;
        let issuer = Issuer::from_ca_cert_der(certified.end_entity_cert()?, signing_key)?;
        let key = pgstead_tls::generate_key()?;
        let tls_key = PROVIDER.key_provider.load_private_key(PrivatePkcs8KeyDer::from(key.serialize_der()).into())?;
        Ok(Self { issuer, chain: certified.cert, key, tls_key, signed: Mutex::default() })
    }

    fn signed(&self) -> std::sync::MutexGuard<'_, HashMap<Subject, Arc<CertifiedKey>>> {
        self.signed.lock().expect("no code panics while it holds this lock")
    }

    pub fn certificate(&self, subject: Subject) -> Result<Arc<CertifiedKey>, rcgen::Error> {
        if let Some(certificate) = self.signed().get(&subject) {
            return Ok(certificate.clone());
        }
        let certificate = Arc::new(self.sign(&subject)?);
        let mut signed = self.signed();
        if signed.len() >= CERTIFICATES_MAX {
            signed.clear();
        }
        signed.insert(subject, certificate.clone());
        Ok(certificate)
    }

    fn sign(&self, subject: &Subject) -> Result<CertifiedKey, rcgen::Error> {
        let mut name = DistinguishedName::new();
        // The signer's name constraint is a prefix, so the organization must come first.
        name.push(DnType::OrganizationName, "gateway");
        match subject {
            Subject::Client(address) => name.push(DnType::LocalityName, address.to_string()),
            Subject::Proven(address, role) => {
                name.push(DnType::LocalityName, address.to_string());
                name.push(DnType::CommonName, role.as_str());
            }
            Subject::Pool(role) => {
                name.push(DnType::OrganizationalUnitName, "pool");
                if let Some(role) = role {
                    name.push(DnType::CommonName, role.as_str());
                }
            }
            Subject::Gateway => name.push(DnType::CommonName, GATEWAY_ROLE),
            Subject::Follower => name.push(DnType::CommonName, pgstead_types::followers::FOLLOWER_ROLE),
            Subject::Tunnel => name.push(DnType::OrganizationalUnitName, "tunnel"),
        }
        let mut serial = [0; 16];
        fill_random(&mut serial);
        let mut params = CertificateParams::default();
        params.distinguished_name = name;
        params.serial_number = Some(serial.to_vec().into());
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        // Members revoke these certificates with the node's root. Dates would only let a wrong clock stop logins.
        (params.not_before, params.not_after) = (date_time_ymd(1970, 1, 1), date_time_ymd(9999, 12, 31));
        let mut chain = vec![params.signed_by(&self.key, &self.issuer)?.der().clone()];
        chain.extend(self.chain.iter().cloned());
        Ok(CertifiedKey::new(chain, self.tls_key.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::Secret;

    fn signer() -> Signer {
        let made = rcgen::generate_simple_self_signed(Vec::new()).unwrap();
        let key_pem = Secret::new(made.signing_key.serialize_pem());
        Signer::new(&GatewaySigner { certificate_pem: made.cert.pem(), key_pem }).unwrap()
    }

    #[test]
    fn only_a_proven_role_and_the_gateway_have_a_common_name() {
        let (signer, address) = (signer(), "fd00::7".parse().unwrap());
        for (subject, expected) in [
            (Subject::Client(address), "O=gateway, L=fd00::7"),
            (Subject::Proven(address, "etl".into()), "O=gateway, L=fd00::7, CN=etl"),
            (Subject::Pool(None), "O=gateway, OU=pool"),
            (Subject::Pool(Some("etl".into())), "O=gateway, OU=pool, CN=etl"),
            (Subject::Gateway, "O=gateway, CN=pgstead_gateway"),
        ] {
            let certificate = signer.certificate(subject.clone()).unwrap();
            assert!(Arc::ptr_eq(&certificate, &signer.certificate(subject).unwrap()), "it is signed once");
            let (_, parsed) = x509_parser::parse_x509_certificate(&certificate.cert[0]).unwrap();
            assert_eq!(parsed.subject().to_string(), expected);
        }
    }

    #[test]
    fn the_kept_certificates_are_bounded() {
        let signer = signer();
        let certificate = signer.certificate(Subject::Gateway).unwrap();
        let others = (1..CERTIFICATES_MAX).map(|number| Subject::Proven([10, 0, 0, 1].into(), number.to_string()));
        signer.signed().extend(others.map(|subject| (subject, certificate.clone())));
        signer.certificate(Subject::Client([10, 0, 0, 2].into())).unwrap();
        assert!(signer.signed().len() <= CERTIFICATES_MAX);
    }
}
