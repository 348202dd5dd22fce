//! TLS between nodes and for the API: one server that takes client certificates where they are offered, one client that
//! always shows its own. Both trust the deployment's CA and nothing else.
//!
//! A node's certificate says which node it is. Nodes check that, and not the address: an address may change at any time, and the
//! others must reach the node to learn of it. The commands check the address as any HTTPS client does.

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

/// Names ring as the provider, once per process.
pub fn install_provider() {
    // A second call finds it installed, which is what is wanted.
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

/// The certificate that this node shows. Replaced while the daemon runs, it counts from the next handshake on.
#[derive(Debug)]
pub struct Shown {
    ca: Vec<CertificateDer<'static>>,
    now: Mutex<Arc<CertifiedKey>>,
}

impl Shown {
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
        // The CA goes along: a joining host knows it only by its sum.
        certs.extend_from_slice(ca);
        Ok(Arc::new(CertifiedKey::from_der(certs, key, &ring::default_provider())?))
    }
}

impl ResolvesServerCert for Shown {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.now.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }
}

/// For the daemon's port. A client certificate is checked when shown; who shows none can reach the API only.
pub fn server(ca_pem: &str, shown: Arc<Shown>) -> Result<Arc<ServerConfig>, TlsError> {
    let verifier = WebPkiClientVerifier::builder(roots(ca_pem)?).allow_unauthenticated().build()?;
    let mut config = ServerConfig::builder().with_client_cert_verifier(verifier).with_cert_resolver(shown);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// For connections to other nodes. Whoever connects checks which node has answered.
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

/// For a host that has no certificate yet: any certificate chain that ends in a CA with this SHA-256 is the deployment.
/// The join token carries the sum, so nobody in between can stand in for the deployment.
pub fn pinned_client(ca_sha256: &str) -> Result<Arc<ClientConfig>, TlsError> {
    let verifier = AnyNode { trusts: Trusts::Sum(ca_sha256.to_string()), provider: ring::default_provider() };
    let mut config =
        ClientConfig::builder().dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Takes any node of the deployment, at whatever address.
#[derive(Debug)]
struct AnyNode {
    trusts: Trusts,
    provider: CryptoProvider,
}

#[derive(Debug)]
enum Trusts {
    Roots(Arc<RootCertStore>),
    /// The CA that the server itself sends, by its SHA-256.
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
