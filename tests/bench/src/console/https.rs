//! Connections to the testbed's nodes that stay open, as those of a browser do.

use anyhow::{Context, ensure};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, header};
use hyper_util::rt::TokioIo;
use pgstead_api::client::{Profile, Server, pinned_tls};
use pgstead_cluster_tests::Testbed;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

#[derive(Clone)]
pub struct Nodes {
    servers: Vec<Server>,
    tls: TlsConnector,
    authorization: String,
}

pub struct Connection {
    sender: SendRequest<String>,
    authority: String,
    authorization: String,
}

impl Nodes {
    pub fn of(bed: &Testbed) -> anyhow::Result<Self> {
        let profile = Profile::load(&bed.profile())?;
        Ok(Self {
            servers: profile.servers.iter().map(|server| server.parse()).collect::<Result<_, _>>()?,
            tls: pinned_tls(&profile.ca_pem)?.into(),
            authorization: format!("Bearer {}", profile.token.expose()),
        })
    }

    /// Successive values of `turn` go round the nodes.
    pub async fn connect(&self, turn: usize) -> anyhow::Result<Connection> {
        let server = &self.servers[turn % self.servers.len()];
        let tcp = TcpStream::connect((server.host.as_str(), server.port)).await?;
        tcp.set_nodelay(true)?;
        let tls = self.tls.connect(tcp.peer_addr()?.ip().into(), tcp).await?;
        let (sender, connection) = handshake(TokioIo::new(tls)).await?;
        tokio::spawn(connection);
        Ok(Connection { sender, authority: server.authority(), authorization: self.authorization.clone() })
    }
}

impl Connection {
    /// Returns the body as soon as the head has arrived.
    pub async fn open(&mut self, path: &str) -> anyhow::Result<Incoming> {
        let request = Request::get(path).header(header::HOST, &self.authority);
        let request = request.header(header::AUTHORIZATION, &self.authorization).body(String::new())?;
        self.sender.ready().await?;
        let answer = self.sender.send_request(request).await?;
        ensure!(answer.status().is_success(), "{path} answers {}", answer.status());
        Ok(answer.into_body())
    }

    pub async fn read(&mut self, path: &str) -> anyhow::Result<String> {
        let body = self.open(path).await?.collect().await?.to_bytes();
        String::from_utf8(body.to_vec()).with_context(|| format!("{path} is not text"))
    }
}
