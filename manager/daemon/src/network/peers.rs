//! Connections to other nodes: HTTP/2 over mutual TLS, one per peer and lane, opened when needed and kept.
//!
//! What their answers say of this node beside the matter is kept here: that it was removed. And where a node has said that it is now:
//! the record may not be able to say so before that node is reached.

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};
use pgstead_api::servers::authority;
use pgstead_types::NodeId;
use pgstead_types::record::NodeRecord;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// A connection that takes longer than this to open is as good as refused.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1000);
/// No answer between nodes is larger: a snapshot of the record travels in requests, not in answers.
const ANSWER_MAX: usize = 64 << 20;

/// In answers to a node that was removed from the deployment.
pub const REMOVED: http::HeaderName = http::HeaderName::from_static("pgstead-removed");

/// What a connection is used for. Raft's heartbeats never wait behind anything else, and the closing of the report lane
/// is a sign of a node's death.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lane {
    Raft,
    Report,
    Api,
    /// Segments of a log.
    Log,
}

/// Where a node is now.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct PeerAddress {
    pub node: NodeId,
    pub host: String,
    pub port: u16,
}

impl From<&NodeRecord> for PeerAddress {
    fn from(node: &NodeRecord) -> Self {
        Self { node: node.id, host: node.host.clone(), port: node.port }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// Nothing was sent.
    #[error("cannot connect to {host}:{port}: {why}")]
    Connect { host: String, port: u16, why: String },
    /// It may or may not have been done.
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    #[error("the connection broke: {0}")]
    Broken(String),
}

type Sender = SendRequest<Full<Bytes>>;
type Slot = Arc<tokio::sync::Mutex<Option<Sender>>>;

/// A node that has announced another address.
struct Moved {
    to: PeerAddress,
    /// Where others still look for it.
    from: BTreeSet<PeerAddress>,
}

/// All connections of this node to others.
#[derive(Clone)]
pub struct Peers {
    tls: Arc<ClientConfig>,
    slots: Arc<Mutex<BTreeMap<(NodeId, Lane), Slot>>>,
    moved: Arc<Mutex<BTreeMap<NodeId, Moved>>>,
    /// Why Raft's last message to a node got no answer. None of those that answer.
    troubles: Arc<Mutex<BTreeMap<NodeId, String>>>,
    removed: watch::Sender<bool>,
}

impl Peers {
    pub fn new(tls: Arc<ClientConfig>) -> Self {
        let (slots, moved, troubles) = Default::default();
        Self { tls, slots, moved, troubles, removed: watch::Sender::new(false) }
    }

    /// Turns true when another node has said that this one was removed.
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.removed.subscribe()
    }

    /// A node has said that it is at `to`, and not at any of `from` any more.
    pub fn note_moved(&self, to: PeerAddress, from: impl IntoIterator<Item = PeerAddress>) {
        let from: BTreeSet<PeerAddress> = from.into_iter().filter(|old| *old != to).collect();
        let mut moved = self.moved.lock().expect("nothing panics while it holds the addresses");
        match from.is_empty() {
            true => drop(moved.remove(&to.node)),
            false => drop(moved.insert(to.node, Moved { to, from })),
        }
    }

    /// Forgets what everybody knows by now: a later move must not lead back here.
    pub fn forget_moved(&self, is_known: impl Fn(&PeerAddress) -> bool) {
        self.moved.lock().expect("nothing panics while it holds the addresses").retain(|_, moved| !is_known(&moved.to));
    }

    /// Where a node is looked for now.
    pub fn present(&self, to: &PeerAddress) -> PeerAddress {
        let moved = self.moved.lock().expect("nothing panics while it holds the addresses");
        moved.get(&to.node).filter(|moved| moved.from.contains(to)).map_or(to, |moved| &moved.to).clone()
    }

    /// Why Raft gets no answer from a node.
    pub fn trouble(&self, node: NodeId) -> Option<String> {
        self.troubles.lock().expect("nothing panics while it holds the troubles").get(&node).cloned()
    }

    fn note_trouble(&self, node: NodeId, trouble: Option<&PeerError>) {
        let mut troubles = self.troubles.lock().expect("nothing panics while it holds the troubles");
        match trouble {
            Some(trouble) => drop(troubles.insert(node, trouble.to_string())),
            None => drop(troubles.remove(&node)),
        }
    }

    /// Sends one request and reads the whole answer, within `timeout`.
    pub async fn call(
        &self,
        to: &PeerAddress,
        lane: Lane,
        request: http::Request<Bytes>,
        timeout: Duration,
    ) -> Result<http::Response<Bytes>, PeerError> {
        let answer = match tokio::time::timeout(timeout, self.exchange(&self.present(to), lane, request)).await {
            Ok(answer) => answer,
            Err(_) => Err(PeerError::Timeout(timeout)),
        };
        if lane == Lane::Raft {
            self.note_trouble(to.node, answer.as_ref().err());
        }
        if answer.as_ref().is_ok_and(|answer| answer.headers().contains_key(&REMOVED)) {
            self.removed.send_replace(true);
        }
        answer
    }

    /// Whether that very node's daemon answers there.
    pub async fn answers(&self, to: &PeerAddress) -> bool {
        let request = http::Request::get("/healthz").body(Bytes::new()).expect("a request made of constants is valid");
        self.call(to, Lane::Api, request, CONNECT_TIMEOUT).await.is_ok()
    }

    /// The same for JSON, which is what nodes speak among themselves.
    pub async fn post_json(
        &self,
        to: &PeerAddress,
        lane: Lane,
        path: &str,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<http::Response<Bytes>, PeerError> {
        let request = http::Request::post(path)
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(Bytes::from(body))
            .expect("a request made of constants is valid");
        self.call(to, lane, request, timeout).await
    }

    async fn exchange(
        &self,
        to: &PeerAddress,
        lane: Lane,
        request: http::Request<Bytes>,
    ) -> Result<http::Response<Bytes>, PeerError> {
        let mut sender = self.sender(to, lane).await?;
        let (mut parts, body) = request.into_parts();
        // HTTP/2 wants the whole address in the request line.
        let path = parts.uri.path_and_query().map_or("/", |path| path.as_str()).to_string();
        parts.uri = http::Uri::builder()
            .scheme("https")
            .authority(authority(&to.host, to.port))
            .path_and_query(path)
            .build()
            .map_err(|error| PeerError::Broken(error.to_string()))?;
        parts.version = http::Version::HTTP_2;
        parts.headers.remove(http::header::HOST);
        parts.headers.remove(http::header::CONNECTION);
        let request = http::Request::from_parts(parts, Full::new(body));
        let answer = sender.send_request(request).await.map_err(|error| PeerError::Broken(error.to_string()))?;
        let (parts, body) = answer.into_parts();
        let body = Limited::new(body, ANSWER_MAX).collect().await.map_err(|e| PeerError::Broken(e.to_string()))?;
        Ok(http::Response::from_parts(parts, body.to_bytes()))
    }

    async fn sender(&self, to: &PeerAddress, lane: Lane) -> Result<Sender, PeerError> {
        let slot = {
            let mut slots = self.slots.lock().expect("nothing panics while it holds the slots");
            slots.entry((to.node, lane)).or_default().clone()
        };
        let mut slot = slot.lock().await;
        if let Some(sender) = slot.as_ref().filter(|sender| !sender.is_closed()) {
            return Ok(sender.clone());
        }
        let sender =
            self.connect(to).await.map_err(|why| PeerError::Connect { host: to.host.clone(), port: to.port, why })?;
        *slot = Some(sender.clone());
        Ok(sender)
    }

    async fn connect(&self, to: &PeerAddress) -> Result<Sender, String> {
        let connect = async {
            let tcp = TcpStream::connect((to.host.as_str(), to.port)).await.map_err(|error| error.to_string())?;
            tcp.set_nodelay(true).map_err(|error| error.to_string())?;
            // Unanswered data for so long ends the connection, well before any retransmission timer would.
            rustix::net::sockopt::set_tcp_user_timeout(&tcp, 5000).map_err(|error| error.to_string())?;
            let name = ServerName::try_from(to.host.clone()).map_err(|error| error.to_string())?;
            let tls = tokio_rustls::TlsConnector::from(self.tls.clone());
            let tls = tls.connect(name, tcp).await.map_err(|error| error.to_string())?;
            let shown = tls.get_ref().1.peer_certificates().and_then(|certs| certs.first());
            let node = shown.ok_or("it presented no certificate".to_string())?;
            let node = super::pki::node_of(node).map_err(|error| error.to_string())?;
            if node != to.node {
                return Err(format!("node {node} answers there instead of node {}", to.node));
            }
            let handshake = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
            let (sender, connection) = handshake.handshake(TokioIo::new(tls)).await.map_err(|e| e.to_string())?;
            // The end of the connection shows in the sender.
            tokio::spawn(async move { drop(connection.await) });
            Ok(sender)
        };
        match tokio::time::timeout(CONNECT_TIMEOUT, connect).await {
            Ok(result) => result,
            Err(_) => Err(format!("no connection within {CONNECT_TIMEOUT:?}")),
        }
    }
}

/// In answers to reports: why the controller can record nothing now.
pub const NO_QUORUM: http::HeaderName = http::HeaderName::from_static("pgstead-no-quorum");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::{pki, tls};

    #[test]
    fn a_node_that_has_moved_is_looked_for_where_it_says_until_all_know() {
        tls::install_provider();
        let ca = pki::make_ca("test").unwrap();
        let peers =
            Peers::new(tls::client(&ca.cert_pem, &pki::make_node(&ca, NodeId::from_u128(1), ["a"]).unwrap()).unwrap());
        let at = |host: &str| PeerAddress { node: NodeId::from_u128(2), host: host.into(), port: 7480 };
        peers.note_moved(at("new"), [at("old"), at("new")]);
        assert_eq!(peers.present(&at("old")), at("new"));
        assert_eq!(peers.present(&at("newer")), at("newer"), "the record knows of a later move");
        peers.forget_moved(|address| *address == at("new"));
        assert_eq!(peers.present(&at("old")), at("old"));
        peers.note_moved(at("new"), [at("old")]);
        peers.note_moved(at("old"), [at("old")]);
        assert_eq!(peers.present(&at("old")), at("old"), "it has gone back");
    }
}
