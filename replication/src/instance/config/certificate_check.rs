//! Verifies which certificate a running Postgres presents to clients. If a reload finds an unusable certificate, Postgres only logs that
//! and keeps the old one. So a successful reload does not prove that the certificate has changed.

use crate::instance::{InstanceConfig, InstanceError};
use pgstead_types::Tick;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, SignatureScheme};
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

/// The time limit for each connect, read and write while the local Postgres is asked for its TLS certificate.
const STEP_TIME_MAX: Duration = Duration::from_secs(3);
/// The `SSLRequest` message of Postgres' protocol: its length and its request code.
const ASK_FOR_TLS: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// Returns the server's certificate from a TLS handshake, without logging in. It blocks the thread.
fn shown_by(host: &str, port: u16) -> io::Result<CertificateDer<'static>> {
    let address = (host, port).to_socket_addrs()?.next().ok_or(io::ErrorKind::AddrNotAvailable)?;
    let mut stream = TcpStream::connect_timeout(&address, STEP_TIME_MAX)?;
    stream.set_read_timeout(Some(STEP_TIME_MAX))?;
    stream.set_write_timeout(Some(STEP_TIME_MAX))?;
    stream.write_all(&ASK_FOR_TLS)?;
    let mut answer = [0];
    stream.read_exact(&mut answer)?;
    if answer != *b"S" {
        return Err(io::Error::other("it offers no TLS"));
    }
    let provider = pgstead_tls::PROVIDER.clone();
    let tls = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate(provider)))
        .with_no_client_auth();
    let name = ServerName::try_from("localhost").map_err(io::Error::other)?;
    let mut tls = ClientConnection::new(Arc::new(tls), name).map_err(io::Error::other)?;
    while tls.is_handshaking() {
        tls.complete_io(&mut stream)?;
    }
    let shown = tls.peer_certificates().and_then(|chain| chain.first());
    shown.map(|shown| shown.clone().into_owned()).ok_or_else(|| io::Error::other("it shows none"))
}

/// Accepts any server certificate. That is safe here, because the certificate is compared afterwards and no data is sent.
#[derive(Debug)]
struct AcceptAnyCertificate(Arc<CryptoProvider>);

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }
    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }
    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

/// Fails unless Postgres presents the certificate of the [`InstanceConfig`] to a new client.
pub(crate) async fn check_shown_certificate(config: &InstanceConfig) -> Result<(), InstanceError> {
    let begun = Tick::now();
    let failed = |what| InstanceError::NotInEffect { what, waited: Tick::now().since(begun) };
    let wanted = CertificateDer::from_pem_slice(config.tls.cert_pem.as_bytes());
    let wanted = wanted.map_err(|error| InstanceError::BadCertificate { why: error.to_string() })?;
    let (host, port) = (config.listen_host.clone(), config.port);
    let shown = tokio::task::spawn_blocking(move || shown_by(&host, port)).await.map_err(io::Error::other);
    match shown.and_then(|shown| shown) {
        Ok(shown) if shown == wanted => Ok(()),
        Ok(_) => Err(failed("clients are still shown the old certificate; the server's log says why".to_string())),
        Err(error) => Err(failed(format!("its certificate cannot be looked at: {error}"))),
    }
}
