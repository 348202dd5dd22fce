//! A raw HTTPS client, so that a test can send malformed requests and choose its client certificate.

use crate::support::Bed;
use anyhow::Context;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// A TLS client certificate and its private key, in PEM.
pub struct ClientCertificate {
    pub cert_pem: String,
    pub key_pem: String,
}

/// The status code and the full text of an HTTP response.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub text: String,
}

/// Opens TLS connections to one node's daemon.
#[derive(Clone)]
pub struct Dialer {
    address: String,
    config: Arc<ClientConfig>,
}

impl Dialer {
    pub fn new(bed: &Bed, number: usize, certificate: Option<&ClientCertificate>) -> anyhow::Result<Self> {
        let profile: serde_json::Value = serde_json::from_slice(&std::fs::read(bed.profile())?)?;
        let ca = profile["ca_pem"].as_str().context("the profile has a CA")?;
        let server = profile["servers"][number - 1].as_str().context("the profile names the node")?;
        let address = server.trim_start_matches("https://");
        let mut roots = RootCertStore::empty();
        for cert in CertificateDer::pem_slice_iter(ca.as_bytes()) {
            roots.add(cert?)?;
        }
        let provider = pgstead_tls::PROVIDER.clone();
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        let config = match certificate {
            None => config.with_no_client_auth(),
            Some(certificate) => {
                let chain =
                    CertificateDer::pem_slice_iter(certificate.cert_pem.as_bytes()).collect::<Result<_, _>>()?;
                config.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(certificate.key_pem.as_bytes())?)?
            }
        };
        Ok(Self { address: address.to_string(), config: Arc::new(config) })
    }

    pub async fn connect(&self) -> anyhow::Result<TlsStream<TcpStream>> {
        let tcp = TcpStream::connect(&self.address).await?;
        let name = ServerName::from(tcp.peer_addr()?.ip());
        Ok(tokio_rustls::TlsConnector::from(Arc::clone(&self.config)).connect(name, tcp).await?)
    }
}

/// Sends `head` (request line and headers) and a body to a node's daemon. Reads the response until the daemon closes the connection.
pub async fn send(
    bed: &Bed,
    number: usize,
    certificate: Option<&ClientCertificate>,
    head: &str,
    body: &[u8],
) -> anyhow::Result<Answer> {
    let dialer = Dialer::new(bed, number, certificate)?;
    let address = &dialer.address;
    let exchange = async {
        let mut tls = dialer.connect().await?;
        let length = body.len();
        let text = format!("{head}\r\nHost: {address}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n");
        tls.write_all(text.as_bytes()).await?;
        // Ignore a write error: a daemon that refuses the HTTP request early may close the connection before it has read the body.
        let _ = tls.write_all(body).await;
        let mut answer = Vec::new();
        let ended = tls.read_to_end(&mut answer).await;
        let text = String::from_utf8_lossy(&answer).into_owned();
        let status = text.split(' ').nth(1).and_then(|word| word.parse().ok());
        match status {
            Some(status) => Ok(Answer { status, text }),
            None => Err(anyhow::anyhow!("no answer: {ended:?} {text}")),
        }
    };
    tokio::time::timeout(Duration::from_secs(30), exchange).await.context("no answer in time")?
}
