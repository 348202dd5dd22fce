//! Trusts the certificates of a CA file.

use crate::error::{Error, Result};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::result::Result as StdResult;
use std::sync::Arc;

pub fn only(pem: &str) -> Result<ClientConfig> {
    trust_also(RootCertStore::empty(), pem)
}

pub fn trust_also(mut roots: RootCertStore, pem: &str) -> Result<ClientConfig> {
    let invalid = |why: &dyn std::fmt::Display| {
        Error::Refused(format!("the CA file cannot be used ({why}); expected certificates in PEM format"))
    };
    let listed: Vec<_> =
        CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<StdResult<_, _>>().map_err(|why| invalid(&why))?;
    listed.iter().try_for_each(|one| roots.add(one.clone())).map_err(|why| invalid(&why))?;
    let by_chain = WebPkiServerVerifier::builder_with_provider(roots.into(), pgstead_tls::PROVIDER.clone());
    let by_chain = by_chain.build().map_err(|why| invalid(&why))?;
    let verifier = Arc::new(ListedOrSigned { listed, by_chain });
    Ok(pgstead_tls::client_builder().dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

/// `openssl req -x509` marks a self-signed certificate as a CA, and webpki refuses a CA as a server's certificate. So a certificate
/// that is itself in the file is accepted as it is. The server must still prove that it has the private key.
#[derive(Debug)]
struct ListedOrSigned {
    listed: Vec<CertificateDer<'static>>,
    by_chain: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for ListedOrSigned {
    fn verify_server_cert(
        &self,
        server: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> StdResult<ServerCertVerified, rustls::Error> {
        if self.listed.iter().any(|listed| listed[..] == server[..]) {
            return Ok(ServerCertVerified::assertion());
        }
        self.by_chain.verify_server_cert(server, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> StdResult<HandshakeSignatureValid, rustls::Error> {
        self.by_chain.verify_tls12_signature(message, server, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        server: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> StdResult<HandshakeSignatureValid, rustls::Error> {
        self.by_chain.verify_tls13_signature(message, server, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_chain.supported_verify_schemes()
    }
}
