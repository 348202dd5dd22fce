//! TLS between nodes and for the API. The server accepts an optional client certificate, and the client always presents the node's
//! certificate. Both trust only the deployment's CA.
//!
//! Nodes verify the node id in each other's certificates, not the address. An address may change at any time, and the others must reach the
//! node to learn of that. The operator's commands verify the address, like any HTTPS client.

use crate::pki::Pair;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::sync::{Arc, Mutex, PoisonError};

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("a certificate or key of this node is not valid PEM")]
    Pem(#[from] rustls::pki_types::pem::Error),
    #[error("the certificates of this node cannot be used")]
    Rustls(#[from] rustls::Error),
    #[error("the deployment's CA cannot be used")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
}

/// Installs `ring` as rustls' crypto provider for this process.
pub fn install_provider() {
    // The only error is that a provider is already installed, which is fine.
    let _ = ring::default_provider().install_default();
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    Ok(CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>()?)
}

fn roots(ca_pem: &str) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for cert in certificates(ca_pem)? {
        roots.add(cert)?;
    }
    Ok(Arc::new(roots))
}

fn chain(pair: &Pair) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
    let key = PrivateKeyDer::from_pem_slice(pair.key_pem.expose().as_bytes())?;
    Ok((certificates(&pair.cert_pem)?, key))
}

/// The server certificate that this node presents. It can be replaced while the daemon runs, and then applies from the next handshake.
#[derive(Debug)]
pub struct NodeCertificate {
    ca: Vec<CertificateDer<'static>>,
    now: Mutex<Arc<CertifiedKey>>,
}

impl NodeCertificate {
    pub fn new(ca_pem: &str, pair: &Pair) -> Result<Arc<Self>, TlsError> {
        let ca = certificates(ca_pem)?;
        let now = Mutex::new(Self::certified(&ca, pair)?);
        Ok(Arc::new(Self { ca, now }))
    }
    pub fn replace(&self, pair: &Pair) -> Result<(), TlsError> {
        let new = Self::certified(&self.ca, pair)?;
        *self.now.lock().unwrap_or_else(PoisonError::into_inner) = new;
        Ok(())
    }
    fn certified(ca: &[CertificateDer<'static>], pair: &Pair) -> Result<Arc<CertifiedKey>, TlsError> {
        let (mut certs, key) = chain(pair)?;
        // Send the CA's certificate too, because a joining host knows only its fingerprint.
        certs.extend_from_slice(ca);
        Ok(Arc::new(CertifiedKey::from_der(certs, key, &ring::default_provider())?))
    }
}

impl ResolvesServerCert for NodeCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.now.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }
}

/// The TLS configuration for the daemon's port. A client certificate is verified if one is presented. A client without one can use only the
/// public API.
pub fn server(ca_pem: &str, certificate: Arc<NodeCertificate>) -> Result<Arc<ServerConfig>, TlsError> {
    let verifier = WebPkiClientVerifier::builder(roots(ca_pem)?).allow_unauthenticated().build()?;
    let mut config = ServerConfig::builder().with_client_cert_verifier(verifier).with_cert_resolver(certificate);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// The TLS configuration for connections to other nodes. It accepts any node of the deployment, so the caller must check which node
/// answered.
pub fn client(ca_pem: &str, pair: &Pair) -> Result<Arc<ClientConfig>, TlsError> {
    let (certs, key) = chain(pair)?;
    let verifier = AnyNode { trusts: Trusts::Roots(roots(ca_pem)?), provider: ring::default_provider() };
    let mut config = ClientConfig::builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_auth_cert(certs, key)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

/// The TLS configuration for a joining host, which has no certificate yet. It trusts the CA with this SHA-256 fingerprint. The join token
/// carries the fingerprint, so a man in the middle cannot pose as the deployment.
pub fn pinned_client(ca_sha256: &str) -> Result<Arc<ClientConfig>, TlsError> {
    let verifier = AnyNode { trusts: Trusts::Sum(ca_sha256.to_string()), provider: ring::default_provider() };
    let mut config =
        ClientConfig::builder().dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// A verifier that accepts every certificate signed by the deployment's CA, and ignores the host name.
#[derive(Debug)]
struct AnyNode {
    trusts: Trusts,
    provider: CryptoProvider,
}

#[derive(Debug)]
enum Trusts {
    Roots(Arc<RootCertStore>),
    /// Trusts the CA certificate that the server sends, if it has this SHA-256 fingerprint.
    Sum(String),
}

impl Trusts {
    fn roots(&self, sent: &[CertificateDer<'_>]) -> Result<Arc<RootCertStore>, rustls::Error> {
        let sum = match self {
            Trusts::Roots(roots) => return Ok(roots.clone()),
            Trusts::Sum(sum) => sum,
        };
        let pinned = sent.iter().find(|cert| crate::pki::sha256_hex(cert) == *sum);
        let pinned = pinned.ok_or(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer))?;
        let mut roots = RootCertStore::empty();
        roots.add(pinned.clone().into_owned())?;
        Ok(Arc::new(roots))
    }
}

impl ServerCertVerifier for AnyNode {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let cert = ParsedCertificate::try_from(end_entity)?;
        let roots = self.trusts.roots(intermediates)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&cert, &roots, intermediates, now, algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &rustls::DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &rustls::DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
