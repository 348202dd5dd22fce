//! TLS between nodes and for the API. Between nodes, a handshake proves only that each side holds the key of its certificate. The key list
//! then decides who that is.
//!
//! Nodes do not verify each other's address. It may change at any time, and the others must reach the node to learn of that. The
//! operator's commands verify the CA, the dates and the address, like any HTTPS client.

use crate::pki::Pair;
use crate::pki::presented::node_of;
use pgstead_tls::PROVIDER;
pub use pgstead_tls::install_provider;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DistinguishedName, RootCertStore, ServerConfig};
use std::sync::{Arc, Mutex, PoisonError};

/// A node offers this protocol after HTTP/2, so that the server sends its endorsements. It is never selected.
pub(super) const FROM_A_NODE: &[u8] = b"pgstead-node";

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("a certificate or key of this node is not valid PEM")]
    Pem(#[from] rustls::pki_types::pem::Error),
    #[error("the certificates of this node cannot be used")]
    Rustls(#[from] rustls::Error),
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
    now: Mutex<Arc<CertifiedKey>>,
}

impl NodeCertificate {
    pub fn new(ca_pem: &str, pair: &Pair) -> Result<Arc<Self>, TlsError> {
        Ok(Arc::new(Self { now: Mutex::new(Self::certified(ca_pem, pair)?) }))
    }
    pub fn replace(&self, ca_pem: &str, pair: &Pair) -> Result<(), TlsError> {
        let new = Self::certified(ca_pem, pair)?;
        *self.now.lock().unwrap_or_else(PoisonError::into_inner) = new;
        Ok(())
    }
    fn certified(ca_pem: &str, pair: &Pair) -> Result<Arc<CertifiedKey>, TlsError> {
        let (mut certs, key) = chain(pair)?;
        // Send the CAs' certificates too, because a joining host knows only a fingerprint.
        certs.extend(certificates(ca_pem)?);
        Ok(Arc::new(CertifiedKey::from_der(certs, key, &PROVIDER)?))
    }
}

impl ResolvesServerCert for NodeCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.now.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }
}

/// Presents the node's endorsements to other nodes, and its current certificate to everyone else.
#[derive(Debug)]
struct ByCaller {
    nodes: Arc<CertifiedKey>,
    clients: Arc<NodeCertificate>,
}

impl ResolvesServerCert for ByCaller {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_node = hello.alpn().is_some_and(|mut offered| offered.any(|protocol| protocol == FROM_A_NODE));
        if is_node { Some(self.nodes.clone()) } else { self.clients.resolve(hello) }
    }
}

/// The TLS configuration for the daemon's port. A client may present no certificate, or one that names a node. The caller must check such
/// a certificate against the key list. `for_nodes` is the chain that other nodes get.
pub fn server(ca_pem: &str, clients: Arc<NodeCertificate>, for_nodes: &Pair) -> Result<Arc<ServerConfig>, TlsError> {
    let verifier = NamesANode { hints: roots(ca_pem)?.subjects() };
    let (certs, key) = chain(for_nodes)?;
    let nodes = Arc::new(CertifiedKey::from_der(certs, key, &PROVIDER)?);
    let mut config = pgstead_tls::server_builder()
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(ByCaller { nodes, clients }));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// The TLS configuration for connections to other nodes. It accepts any certificate, so the caller must check it against the key list
/// before it sends anything.
pub fn peer_client(own: &Pair) -> Result<Arc<ClientConfig>, TlsError> {
    let (certs, key) = chain(own)?;
    let verifier = AnyNode { pinned_ca_sha256: None };
    let mut config = ClientConfig::builder_with_provider(pgstead_tls::WITHOUT_P384.clone())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_auth_cert(certs, key)?;
    config.alpn_protocols = vec![b"h2".to_vec(), FROM_A_NODE.to_vec()];
    Ok(Arc::new(config))
}

/// The TLS configuration for a joining host, which has no certificate yet. It trusts the CA with this SHA-256 fingerprint. The join token
/// carries the fingerprint, so a man in the middle cannot pose as the deployment.
pub fn pinned_client(ca_sha256: &str) -> Result<Arc<ClientConfig>, TlsError> {
    let verifier = AnyNode { pinned_ca_sha256: Some(ca_sha256.to_string()) };
    let mut config = pgstead_tls::client_builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Checks that a server holds the key of its certificate, and ignores the host name.
#[derive(Debug)]
struct AnyNode {
    /// If set, the server must also send the CA with this SHA-256 fingerprint, and have a valid certificate from it.
    pinned_ca_sha256: Option<String>,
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
        let Some(sum) = &self.pinned_ca_sha256 else { return Ok(ServerCertVerified::assertion()) };
        let cert = ParsedCertificate::try_from(end_entity)?;
        let pinned = intermediates.iter().find(|cert| crate::pki::sha256_hex(cert) == *sum);
        let mut roots = RootCertStore::empty();
        roots.add(pinned.ok_or(rustls::CertificateError::UnknownIssuer)?.clone().into_owned())?;
        let algorithms = PROVIDER.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&cert, &roots, intermediates, now, algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &rustls::DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, cert, dss, &PROVIDER.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &rustls::DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, cert, dss, &PROVIDER.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}

/// Checks that a client holds the key of its certificate, and that the certificate names a node.
#[derive(Debug)]
struct NamesANode {
    /// The names of the deployment's CAs. Without them, browsers and other clients would offer unrelated certificates.
    hints: Vec<DistinguishedName>,
}

impl ClientCertVerifier for NamesANode {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        node_of(end_entity).map_err(|_| rustls::CertificateError::UnknownIssuer)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &rustls::DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, cert, dss, &PROVIDER.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &rustls::DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, cert, dss, &PROVIDER.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}
