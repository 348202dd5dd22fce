//! Joins a simulated node through the API, and connects it to real daemons with its own key.

use anyhow::Context;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use pgstead_api::backend::JoinRequest;
use pgstead_api::client::Client;
use pgstead_types::{NodeId, Secret};
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa};
use std::sync::Arc;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

type Body = UnsyncBoxBody<Bytes, !>;

/// The address of a real daemon.
#[derive(Clone, Debug)]
pub(super) struct Keeper {
    pub node: NodeId,
    pub host: String,
    pub port: u16,
}

pub(super) struct Identity {
    pub node: NodeId,
    tls: Arc<ClientConfig>,
}

impl Identity {
    /// The node's address is on loopback, and no process listens there.
    pub async fn join(client: &Client, index: usize, zone: &str, port: u16) -> anyhow::Result<Self> {
        let key = pgstead_tls::generate_key()?;
        let mut root = CertificateParams::new(Vec::new())?;
        root.distinguished_name = DistinguishedName::new();
        let id = NodeId::from_uuid(uuid::Uuid::now_v7());
        root.distinguished_name.push(DnType::CommonName, format!("pgstead node {id}"));
        root.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        let request = JoinRequest {
            token: Secret::new(client.create_token(None).await?.token),
            name: format!("s{index}"),
            host: format!("127.100.{}.{}", index / 250, index % 250 + 1),
            port,
            region: "default".into(),
            zone: zone.into(),
            postgres_majors: vec![15],
            processor: Default::default(),
            pools: vec!["default".into()],
            csr_pem: CertificateParams::new(Vec::new())?.serialize_request(&key)?.pem()?,
            root_pem: Some(root.self_signed(&key)?.pem()),
            record_form: Some(pgstead_types::record::FORM),
            edge: false,
            witness: false,
        };
        let answer = client.join(&request).await?;
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(answer.ca_pem.as_bytes())?)?;
        let chain = [&answer.cert_pem].into_iter().chain(&answer.endorsements);
        let chain = chain.map(|pem| CertificateDer::from_pem_slice(pem.as_bytes())).collect::<Result<_, _>>()?;
        let mut tls = ClientConfig::builder_with_provider(pgstead_tls::PROVIDER.clone())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, PrivateKeyDer::Pkcs8(key.serialize_der().into()))?;
        tls.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self { node: answer.node, tls: Arc::new(tls) })
    }

    pub async fn connect(&self, to: &Keeper) -> anyhow::Result<Connection> {
        let tcp = tokio::net::TcpStream::connect((to.host.as_str(), to.port)).await?;
        tcp.set_nodelay(true)?;
        let connector = tokio_rustls::TlsConnector::from(self.tls.clone());
        let tls = connector.connect(ServerName::try_from(to.host.clone())?, tcp).await?;
        let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(tls)).await?;
        tokio::spawn(connection);
        Ok(Connection { sender, to: to.node })
    }
}

/// It closes when its last clone and its last response are dropped.
#[derive(Clone)]
pub(super) struct Connection {
    sender: http2::SendRequest<Body>,
    to: NodeId,
}

impl Connection {
    pub fn is_open_to(&self, node: NodeId) -> bool {
        self.to == node && !self.sender.is_closed()
    }

    pub async fn post(&mut self, path: &str, json: Vec<u8>) -> anyhow::Result<hyper::Response<Incoming>> {
        self.post_body(path, Full::new(Bytes::from(json)).boxed_unsync()).await
    }

    pub async fn post_body(&mut self, path: &str, body: Body) -> anyhow::Result<hyper::Response<Incoming>> {
        let request = hyper::Request::post(format!("https://node{path}")).header("content-type", "application/json");
        let request = request.body(body)?;
        self.sender.send_request(request).await.context("the request has no answer")
    }
}
