//! The certificates of clients, for roles with the method `cert`. The handshake comes before the role is known, so it only collects a
//! certificate and never fails on it. libpq sends its default certificate to any server that asks.

use super::pem::{Unusable, read_roots};
use super::provider::PROVIDER;
use pgstead_types::WallTime;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The CAs of `clients.client_ca`.
pub struct ClientCa {
    verifier: Arc<dyn ClientCertVerifier>,
}

/// The certificate that a client sent in its handshake.
pub enum Presented {
    Nothing,
    /// The gateway could not verify that the client has the certificate's key.
    Unproven,
    /// The client has the key of the first certificate. The chain is not checked yet.
    Chain(Vec<CertificateDer<'static>>),
}

/// Why a client's certificate does not prove its role.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadCertificate {
    #[error("the client sent none")]
    Missing,
    #[error(
        "its signature cannot be verified; expected X.509 version 3, with an RSA key of 2048 bits or more, P-256 or P-384"
    )]
    Unproven,
    #[error("it has expired")]
    Expired,
    #[error("it is not valid yet")]
    NotYetValid,
    #[error("it is not signed by a CA in clients.client_ca")]
    UnknownCa,
    #[error("its common name is not the role's name")]
    OtherName,
    #[error("{0}")]
    Other(String),
}

impl ClientCa {
    pub fn new(pem: &str) -> Result<Self, Unusable> {
        let roots = Arc::new(read_roots(pem)?);
        Ok(Self { verifier: WebPkiClientVerifier::builder_with_provider(roots, PROVIDER.clone()).build()? })
    }

    /// Each handshake needs a collector of its own.
    pub fn collector(&self) -> Arc<Collector> {
        Arc::new(Collector { ca: Some(self.verifier.clone()), has_key: AtomicBool::new(false) })
    }

    /// Checks the chain, the dates, and that the only common name is `role`.
    pub fn check(&self, presented: &Presented, role: &str, now: WallTime) -> Result<(), BadCertificate> {
        let (leaf, intermediates) = match presented {
            Presented::Nothing => return Err(BadCertificate::Missing),
            Presented::Unproven => return Err(BadCertificate::Unproven),
            Presented::Chain(chain) => chain.split_first().ok_or(BadCertificate::Missing)?,
        };
        let now = UnixTime::since_unix_epoch(Duration::from_millis(u64::try_from(now.0).unwrap_or(0)));
        self.verifier.verify_client_cert(leaf, intermediates, now).map_err(explain)?;
        let (_, parsed) =
            x509_parser::parse_x509_certificate(leaf).map_err(|why| BadCertificate::Other(why.to_string()))?;
        let names: Vec<Option<&str>> = parsed.subject().iter_common_name().map(|name| name.as_str().ok()).collect();
        if names == [Some(role)] { Ok(()) } else { Err(BadCertificate::OtherName) }
    }
}

fn explain(why: Error) -> BadCertificate {
    match why {
        Error::InvalidCertificate(CertificateError::ExpiredContext { .. }) => BadCertificate::Expired,
        Error::InvalidCertificate(CertificateError::NotValidYetContext { .. }) => BadCertificate::NotYetValid,
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            BadCertificate::UnknownCa
        }
        other => BadCertificate::Other(other.to_string()),
    }
}

/// Asks one client for a certificate, accepts any, and notes whether the client proved that it has the key.
#[derive(Debug, Default)]
pub struct Collector {
    ca: Option<Arc<dyn ClientCertVerifier>>,
    has_key: AtomicBool,
}

impl Collector {
    /// `chain` comes from the finished handshake.
    pub fn presented(&self, chain: Option<&[CertificateDer<'static>]>) -> Presented {
        match chain {
            None | Some([]) => Presented::Nothing,
            Some(chain) if self.has_key.load(Ordering::Acquire) => Presented::Chain(chain.to_vec()),
            Some(_) => Presented::Unproven,
        }
    }

    fn note(&self, signature: Result<HandshakeSignatureValid, Error>) -> HandshakeSignatureValid {
        self.has_key.store(signature.is_ok(), Ordering::Release);
        HandshakeSignatureValid::assertion()
    }
}

impl ClientCertVerifier for Collector {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.ca.as_ref().map_or(&[], |ca| ca.root_hint_subjects())
    }

    fn verify_client_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(self.note(verify_tls12_signature(
            message,
            certificate,
            signature,
            &PROVIDER.signature_verification_algorithms,
        )))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(self.note(verify_tls13_signature(
            message,
            certificate,
            signature,
            &PROVIDER.signature_verification_algorithms,
        )))
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}
