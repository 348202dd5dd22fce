//! TLS towards members. A member needs a certificate for its name from a CA of the cluster's bundle. The dates do not count, so
//! neither a wrong clock nor a dead daemon on the member's host stops logins.

use super::pem::{Unusable, read_roots};
use super::provider::PROVIDER;
use crate::protocol::wire::ALPN;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

/// A cluster has up to seven members, and each renews its certificate daily.
const VERIFIED_MAX: usize = 16;

/// The configuration has no client certificate.
pub fn client_config(bundle_pem: &str) -> Result<ClientConfig, Unusable> {
    let check = MemberCheck::new(bundle_pem)?;
    let mut config = ClientConfig::builder_with_provider(pgstead_tls::FOR_POSTGRES.clone())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(check))
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

#[derive(Debug)]
struct MemberCheck {
    roots: RootCertStore,
    /// The last certificates whose chain was good. That verdict cannot change, because the dates do not count and a new bundle gets a new
    /// `MemberCheck`. This saves each login one signature check.
    verified: Mutex<VecDeque<CertificateDer<'static>>>,
}

impl MemberCheck {
    fn new(bundle_pem: &str) -> Result<Self, Unusable> {
        Ok(Self { roots: read_roots(bundle_pem)?, verified: Mutex::default() })
    }

    fn verified(&self) -> MutexGuard<'_, VecDeque<CertificateDer<'static>>> {
        self.verified.lock().expect("no code panics while it holds this lock")
    }

    fn verify_chain(
        &self,
        certificate: &ParsedCertificate<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let algorithms = PROVIDER.signature_verification_algorithms.all;
        let verify_at =
            |time| verify_server_cert_signed_by_trust_anchor(certificate, &self.roots, intermediates, time, algorithms);
        match verify_at(now) {
            // The check has stopped at the dates. Repeat all of it for a time at which the certificate is valid.
            Err(Error::InvalidCertificate(
                CertificateError::ExpiredContext { not_after: valid_at, .. }
                | CertificateError::NotValidYetContext { not_before: valid_at, .. },
            )) => verify_at(valid_at),
            result => result,
        }
    }
}

impl ServerCertVerifier for MemberCheck {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let is_known = self.verified().iter().any(|known| known[..] == end_entity[..]);
        if !is_known {
            self.verify_chain(&certificate, intermediates, now)?;
            let mut verified = self.verified();
            verified.push_front(end_entity.clone().into_owned());
            verified.truncate(VERIFIED_MAX);
        }
        verify_server_name(&certificate, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &PROVIDER.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &PROVIDER.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
    use std::time::Duration;

    fn authority() -> (String, Issuer<'static, KeyPair>) {
        let (mut params, key) = (CertificateParams::default(), pgstead_tls::generate_key().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        (params.self_signed(&key).unwrap().pem(), Issuer::new(params, key))
    }

    #[test]
    fn chain_and_name_count_at_any_date() {
        let ((old_pem, old), (new_pem, new), (_, stranger)) = (authority(), authority(), authority());
        let check = MemberCheck::new(&format!("{old_pem}{new_pem}")).unwrap();
        let in_2027 = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
        for year in [2001, 2027, 2090] {
            let passes = |issuer: &Issuer<'static, KeyPair>, name: &str| {
                let mut params = CertificateParams::new(vec![name.to_string()]).unwrap();
                (params.not_before, params.not_after) = (date_time_ymd(year, 1, 1), date_time_ymd(year, 12, 1));
                let leaf = params.signed_by(&pgstead_tls::generate_key().unwrap(), issuer).unwrap();
                let asked = ServerName::try_from("db1").unwrap();
                let verify = || check.verify_server_cert(leaf.der(), &[], &asked, &[], in_2027).is_ok();
                let first = verify();
                assert_eq!(first, verify(), "a known certificate gets the same verdict");
                first
            };
            assert!(passes(&old, "db1") && passes(&new, "db1"), "{year}");
            assert!(!passes(&stranger, "db1") && !passes(&old, "db2"), "{year}");
        }
    }
}
