//! Mutual TLS 1.3 between two gateways. Each side knows which node it expects, and checks the other's chain against that node's root.
//! The dates do not count. The chain is checked here, because webpki refuses the signer's constraint on directory names.

use super::provider::PROVIDER;
use super::signer::{Signer, Subject};
use super::stream::{Hello, TlsStream};
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::verify_tls13_signature;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible, ServerConfig,
    SignatureScheme,
};
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use x509_parser::parse_x509_certificate;

/// Begins the handshake with the gateway of the node that has this root.
pub async fn connect<Socket: AsyncRead + AsyncWrite + Unpin>(
    socket: Socket,
    own: &Signer,
    root_pem: &str,
) -> io::Result<TlsStream<Socket>> {
    let mut config = ClientConfig::builder_with_provider(pgstead_tls::WITHOUT_P384.clone())
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(GatewayCheck::new(root_pem)?)
        .with_client_cert_resolver(own_certificate(own)?);
    config.resumption = Resumption::disabled();
    // The root identifies the node, so no name is sent or compared.
    TlsStream::connect(socket, Arc::new(config), ServerName::from(Ipv4Addr::UNSPECIFIED)).await
}

/// Answers the handshake of the gateway of the node or edge that has this root.
pub async fn accept<Socket: AsyncRead + AsyncWrite + Unpin>(
    socket: Socket,
    own: &Signer,
    root_pem: &str,
) -> io::Result<TlsStream<Socket>> {
    let mut config = ServerConfig::builder_with_provider(pgstead_tls::WITHOUT_P384.clone())
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .with_client_cert_verifier(GatewayCheck::new(root_pem)?)
        .with_cert_resolver(own_certificate(own)?);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Hello::new(socket).accept(Arc::new(config)).await
}

fn own_certificate(own: &Signer) -> io::Result<Arc<SingleCertAndKey>> {
    Ok(Arc::new(SingleCertAndKey::from(own.certificate(Subject::Tunnel).map_err(io::Error::other)?)))
}

#[derive(Debug)]
struct GatewayCheck {
    root: CertificateDer<'static>,
}

impl GatewayCheck {
    fn new(root_pem: &str) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self { root: CertificateDer::from_pem_slice(root_pem.as_bytes()).map_err(io::Error::other)? }))
    }

    fn verify(&self, leaf: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> Result<(), Error> {
        let parse = |der| parse_x509_certificate(der).map(|(_, parsed)| parsed).or(Err(CertificateError::BadEncoding));
        let [signer] = intermediates else { return Err(CertificateError::UnknownIssuer.into()) };
        let (leaf, signer, root) = (parse(&leaf[..])?, parse(&signer[..])?, parse(&self.root[..])?);
        // A root also signs replication certificates, whose keys Postgres can read. The gateway's signer is the only CA below it.
        let is_genuine = signer.is_ca()
            && signer.verify_signature(Some(root.public_key())).is_ok()
            && leaf.verify_signature(Some(signer.public_key())).is_ok();
        if is_genuine { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) }
    }
}

impl ServerCertVerifier for GatewayCheck {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(end_entity, intermediates).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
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

impl ClientCertVerifier for GatewayCheck {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(end_entity, intermediates).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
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
    use pgstead_types::Secret;
    use pgstead_types::routes::GatewaySigner;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, date_time_ymd};

    const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

    /// A root, and a signer below it. Both have expired.
    fn node(is_ca: IsCa) -> (String, Signer) {
        let params = |is_ca| {
            let mut params = CertificateParams::default();
            (params.is_ca, params.not_after) = (is_ca, date_time_ymd(2001, 1, 1));
            params
        };
        let (root_key, key) = (pgstead_tls::generate_key().unwrap(), pgstead_tls::generate_key().unwrap());
        let root_pem = params(CA).self_signed(&root_key).unwrap().pem();
        let certificate_pem = params(is_ca).signed_by(&key, &Issuer::new(params(CA), root_key)).unwrap().pem();
        (root_pem, Signer::new(&GatewaySigner { certificate_pem, key_pem: Secret::new(key.serialize_pem()) }).unwrap())
    }

    async fn shakes_hands(caller: &Signer, expected_callee: &str, callee: &Signer, expected_caller: &str) -> bool {
        let (near, far) = tokio::io::duplex(65_536);
        let (near, far) = tokio::join!(connect(near, caller, expected_callee), accept(far, callee, expected_caller));
        near.is_ok() && far.is_ok()
    }

    #[tokio::test]
    async fn each_side_accepts_only_the_gateway_of_the_expected_root() {
        let ((a_root, a), (b_root, b), (_, stranger)) = (node(CA), node(CA), node(CA));
        assert!(shakes_hands(&a, &b_root, &b, &a_root).await);
        assert!(!shakes_hands(&stranger, &b_root, &b, &a_root).await);
        assert!(!shakes_hands(&a, &b_root, &stranger, &a_root).await);
        assert!(!shakes_hands(&a, &b_root, &b, "no certificate").await);
        let (root, replication_key) = node(IsCa::ExplicitNoCa);
        assert!(!shakes_hands(&replication_key, &b_root, &b, &root).await);
    }
}
