//! The TLS handshake with a client. It chooses between the gateway's certificate and the user's own, by the server name.

use super::client_ca::{ClientCa, Presented};
use super::distrust::is_distrust;
use super::end_point::calc_end_point;
use super::pem::{Unusable, read_certified_key};
use super::stream::{Hello, TlsStream};
use crate::protocol::wire::ALPN;
use pgstead_tls::{PROVIDER, WITHOUT_P384};
use pgstead_types::Secret;
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::SingleCertAndKey;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};

/// A certificate that the gateway presents to clients, with its key.
pub struct Identity {
    pub certificate: CertificateDer<'static>,
    /// The certificate's channel binding, if it has one.
    pub end_point: Option<Vec<u8>>,
    /// Asks for no client certificate, and has no P-384.
    config: Arc<ServerConfig>,
}

impl Identity {
    pub fn new(chain_pem: &str, key_pem: &Secret) -> Result<Arc<Self>, Unusable> {
        let certified = read_certified_key(chain_pem, key_pem)?;
        let certificate = certified.end_entity_cert()?.clone().into_owned();
        let config = server_config(&WITHOUT_P384, Arc::new(SingleCertAndKey::from(certified)), Arc::new(NoClientAuth))?;
        Ok(Arc::new(Self { end_point: calc_end_point(&certificate), certificate, config }))
    }
}

fn server_config(
    provider: &Arc<CryptoProvider>,
    certificate: Arc<dyn ResolvesServerCert>,
    clients: Arc<dyn ClientCertVerifier>,
) -> Result<Arc<ServerConfig>, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(certificate);
    config.alpn_protocols = vec![ALPN.to_vec()];
    // Postgres clients do not resume TLS sessions; remembering them would only cost memory.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// The user's own certificate, and the clients that get it.
pub struct Own {
    pub identity: Arc<Identity>,
    pub names: Vec<String>,
    pub without_sni: bool,
}

impl Own {
    fn serves(&self, server_name: Option<&str>) -> bool {
        server_name.map_or(self.without_sni, |asked| self.names.iter().any(|name| is_same_name(name, asked)))
    }
}

/// Compares DNS names. A leading `*` in `name` stands for one label.
pub fn is_same_name(name: &str, asked: &str) -> bool {
    let (name, asked) = (name.trim_end_matches('.'), asked.trim_end_matches('.'));
    match name.strip_prefix("*.") {
        Some(domain) => asked.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => name.eq_ignore_ascii_case(asked),
    }
}

/// One cluster's TLS towards its clients.
pub struct ServerTls {
    /// Signed by the cluster's CA.
    pub leaf: Arc<Identity>,
    pub own: Option<Own>,
    /// Set only if a role has the method `cert`.
    pub client_ca: Option<ClientCa>,
    /// Without followers and without `client_ca`, clients are not asked for a certificate.
    pub has_followers: bool,
}

/// The certificates of a finished handshake.
pub struct Handshake {
    pub shown: Arc<Identity>,
    pub presented: Presented,
}

#[derive(Debug)]
pub enum HandshakeError {
    /// The client does not trust the cluster's CA.
    Distrusted,
    Failed(std::io::Error),
}

impl ServerTls {
    pub async fn accept<Socket: AsyncRead + AsyncWrite + Unpin>(
        &self,
        mut hello: Hello<Socket>,
    ) -> Result<(TlsStream<Socket>, Handshake), HandshakeError> {
        let offer = hello.read_offer().await.map_err(HandshakeError::Failed)?;
        let own = self.own.as_ref().filter(|own| own.serves(offer.server_name.as_deref()));
        let shown = own.map_or(&self.leaf, |own| &own.identity).clone();
        let collector =
            self.client_ca.as_ref().map(ClientCa::collector).or_else(|| self.has_followers.then(Arc::default));
        let config = if collector.is_none() && offer.has_fast_curve {
            shown.config.clone()
        } else {
            let provider = if offer.has_fast_curve { &WITHOUT_P384 } else { &PROVIDER };
            let clients: Arc<dyn ClientCertVerifier> = match &collector {
                Some(collector) => collector.clone(),
                None => Arc::new(NoClientAuth),
            };
            server_config(provider, shown.config.cert_resolver.clone(), clients)
                .map_err(|why| HandshakeError::Failed(std::io::Error::other(why)))?
        };
        let stream = match hello.accept(config).await {
            Ok(stream) => stream,
            Err(why) if own.is_none() && is_distrust(&why) => return Err(HandshakeError::Distrusted),
            Err(why) => return Err(HandshakeError::Failed(why)),
        };
        let chain = stream.state().peer_certificates();
        let presented = collector.map_or(Presented::Nothing, |collector| collector.presented(chain));
        Ok((stream, Handshake { shown, presented }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::crypto::SupportedKxGroup;
    use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
    use rustls::{ClientConfig, HandshakeKind, NamedGroup, RootCertStore};

    async fn shake_hands(
        kx_groups: Vec<&'static dyn SupportedKxGroup>,
        has_followers: bool,
    ) -> (HandshakeKind, NamedGroup) {
        let key = pgstead_tls::generate_key().unwrap();
        let certificate = rcgen::CertificateParams::new(["db".to_string()]).unwrap().self_signed(&key).unwrap();
        let leaf = Identity::new(&certificate.pem(), &Secret::new(key.serialize_pem())).unwrap();
        let server = ServerTls { leaf, own: None, client_ca: None, has_followers };
        let mut roots = RootCertStore::empty();
        roots.add(certificate.der().clone()).unwrap();
        let provider = Arc::new(CryptoProvider { kx_groups, ..CryptoProvider::clone(&PROVIDER) });
        let client = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let client =
            tokio_rustls::TlsConnector::from(Arc::new(client.with_root_certificates(roots).with_no_client_auth()));
        let (near, far) = tokio::io::duplex(1 << 16);
        let (accepted, connected) =
            tokio::join!(server.accept(Hello::new(near)), client.connect("db".try_into().unwrap(), far));
        assert!(accepted.is_ok());
        let (_, state) = connected.unwrap().into_inner();
        (state.handshake_kind().unwrap(), state.negotiated_key_exchange_group().unwrap().name())
    }

    /// The first list is that of OpenSSL, and so of libpq.
    #[tokio::test]
    async fn the_key_share_that_a_client_sends_is_taken_without_another_round_trip() {
        for groups in [vec![X25519, SECP256R1, SECP384R1], vec![SECP256R1, SECP384R1], vec![SECP384R1]] {
            for has_followers in [false, true] {
                assert_eq!(shake_hands(groups.clone(), has_followers).await, (HandshakeKind::Full, groups[0].name()));
            }
        }
    }

    #[test]
    fn names_are_compared_as_the_dns_does() {
        assert!(is_same_name("DB.example.com", "db.example.com."));
        assert!(is_same_name("*.example.com", "db.example.com"));
        for other in ["example.com", "a.db.example.com", "db.example.org"] {
            assert!(!is_same_name("db.example.com", other) && !is_same_name("*.example.com", other), "{other}");
        }
    }
}
