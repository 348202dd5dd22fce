//! Connections to other nodes: HTTP/2 over mutual TLS, one per peer and lane, opened when needed and kept.
//!
//! This module also remembers two facts that the record may lack: that a peer has declared this node removed, and the new address that a
//! peer has announced. Recording that address may need the vote of that very peer.

use super::key_list::KeyList;
use super::round_trips::RoundTrips;
use crate::pki::validity::SigningClock;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo};
use pgstead_api::servers::authority;
use pgstead_types::record::NodeRecord;
use pgstead_types::{NodeId, Tick};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// The time limit for the TCP handshake, and again for the TLS handshake, which also gets the measured round trips. A lost SYN is not
/// retransmitted sooner.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1000);
/// The size limit for a response from another node. Raft's snapshots travel in requests, so this limit does not affect them.
const ANSWER_MAX: usize = 64 << 20;

/// The response header that tells a node that it was removed from the deployment.
pub const REMOVED: http::HeaderName = http::HeaderName::from_static("pgstead-removed");

/// The purpose of a connection to a peer. With separate connections, Raft's heartbeats never wait behind other traffic, and a closed report
/// connection is a sign that the node has died.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lane {
    Raft,
    Report,
    Api,
    /// WAL segments that a member fetches during an election.
    Wal,
}

/// The host and port of a node's daemon.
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
    /// The connection failed, so the request was not sent.
    #[error("cannot connect to {host}:{port}: {why}")]
    Connect { host: String, port: u16, why: String },
    /// The other node did not answer in time, and may or may not have executed the request.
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
    /// The node's old addresses, which the record or Raft's membership still has.
    from: BTreeSet<PeerAddress>,
}

/// All connections of this node to others.
#[derive(Clone)]
pub struct Peers {
    tls: Arc<ClientConfig>,
    keys: KeyList,
    clock: SigningClock,
    slots: Arc<Mutex<BTreeMap<(NodeId, Lane), Slot>>>,
    moved: Arc<Mutex<BTreeMap<NodeId, Moved>>>,
    /// For each node that did not answer the last Raft message: the error.
    raft_errors: Arc<Mutex<BTreeMap<NodeId, String>>>,
    removed: watch::Sender<bool>,
    round_trips: RoundTrips,
    /// This node's id and its listen address, if that address differs from the node's configured `host`.
    local: Option<(NodeId, IpAddr)>,
}

impl Peers {
    pub fn new(tls: Arc<ClientConfig>, keys: KeyList) -> Self {
        let (clock, slots, moved, raft_errors, round_trips) = Default::default();
        Self {
            tls,
            keys,
            clock,
            slots,
            moved,
            raft_errors,
            removed: watch::Sender::new(false),
            round_trips,
            local: None,
        }
    }

    /// Makes this node's calls to itself use `listen`. Behind NAT, a host may not be able to reach its own public address.
    pub fn listening_on(self, me: NodeId, listen: Option<IpAddr>) -> Self {
        Self { local: listen.map(|address| (me, address)), ..self }
    }

    pub fn keys(&self) -> &KeyList {
        &self.keys
    }

    pub fn clock(&self) -> &SigningClock {
        &self.clock
    }

    pub fn round_trips(&self) -> &RoundTrips {
        &self.round_trips
    }

    /// Returns the time limit `limit`, extended by `count` times the measured round trip to the node.
    pub fn with_round_trips(&self, limit: Duration, count: u32, node: NodeId) -> Duration {
        limit + count * self.round_trips.to(node).unwrap_or_default()
    }

    /// A flag that turns true when another node has answered that this node was removed.
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.removed.subscribe()
    }

    /// Redirects calls for the old addresses `from` to the address `to`, which the node has announced.
    pub fn note_moved(&self, to: PeerAddress, from: impl IntoIterator<Item = PeerAddress>) {
        let from: BTreeSet<PeerAddress> = from.into_iter().filter(|old| *old != to).collect();
        let mut moved = self.moved.lock().expect("nothing panics while it holds the addresses");
        match from.is_empty() {
            true => drop(moved.remove(&to.node)),
            false => drop(moved.insert(to.node, Moved { to, from })),
        }
    }

    /// Drops the redirections to addresses that are now recorded. A stale redirection would mislead calls after the node's next move.
    pub fn forget_moved(&self, is_known: impl Fn(&PeerAddress) -> bool) {
        self.moved.lock().expect("nothing panics while it holds the addresses").retain(|_, moved| !is_known(&moved.to));
    }

    /// Returns the address at which to call a node: `to`, unless the node has announced that it has moved from there to a new address.
    pub fn present(&self, to: &PeerAddress) -> PeerAddress {
        let moved = self.moved.lock().expect("nothing panics while it holds the addresses");
        moved.get(&to.node).filter(|moved| moved.from.contains(to)).map_or(to, |moved| &moved.to).clone()
    }

    /// The error of the last Raft message to this node, if it got no answer.
    pub fn trouble(&self, node: NodeId) -> Option<String> {
        self.raft_errors.lock().expect("nothing panics while it holds the troubles").get(&node).cloned()
    }

    fn note_raft_error(&self, node: NodeId, trouble: Option<&PeerError>) {
        let mut raft_errors = self.raft_errors.lock().expect("nothing panics while it holds the troubles");
        match trouble {
            Some(trouble) => drop(raft_errors.insert(node, trouble.to_string())),
            None => drop(raft_errors.remove(&node)),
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
            self.note_raft_error(to.node, answer.as_ref().err());
        }
        if answer.as_ref().is_ok_and(|answer| answer.headers().contains_key(&REMOVED)) {
            self.removed.send_replace(true);
        }
        answer
    }

    /// Whether the daemon of exactly this node answers at the address.
    pub async fn answers(&self, to: &PeerAddress) -> bool {
        self.ping(to, Lane::Api).await
    }

    /// Sends a health check on the given lane, and opens the lane's connection if necessary. Returns whether the node answered.
    pub async fn ping(&self, to: &PeerAddress, lane: Lane) -> bool {
        let request = http::Request::get("/healthz").body(Bytes::new()).expect("a request made of constants is valid");
        self.call(to, lane, request, self.with_round_trips(CONNECT_TIMEOUT, 3, to.node)).await.is_ok()
    }

    /// Posts a JSON body to another node and reads the whole response, within `timeout`.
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
        // HTTP/2 needs the scheme and the authority in the request's URI.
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
        let sent = Tick::now();
        let answer = sender.send_request(request).await.map_err(|error| PeerError::Broken(error.to_string()))?;
        // Measure round trips only with Raft messages and reports. On the other connections, any request may take long to process.
        if matches!(lane, Lane::Raft | Lane::Report) {
            self.round_trips.note(to.node, sent, Tick::now());
        }
        let (parts, body) = answer.into_parts();
        let body = Limited::new(body, ANSWER_MAX).collect().await.map_err(|e| PeerError::Broken(e.to_string()))?;
        Ok(http::Response::from_parts(parts, body.to_bytes()))
    }

    async fn sender(&self, to: &PeerAddress, lane: Lane) -> Result<Sender, PeerError> {
        let slot = {
            let mut slots = self.slots.lock().expect("nothing panics while it holds the slots");
            slots.entry((to.node, lane)).or_default().clone()
        };
        let mut slot = slot.lock_owned().await;
        if let Some(sender) = slot.as_ref().filter(|sender| !sender.is_closed()) {
            return Ok(sender.clone());
        }
        // Connect in a task that outlives the caller. On a slow link, connecting takes longer than a heartbeat's time limit, and the next
        // heartbeat uses the connection.
        let (peers, address) = (self.clone(), to.clone());
        let attempt = tokio::spawn(async move {
            let connected = peers.connect(&address).await;
            *slot = connected.as_ref().ok().cloned();
            connected
        });
        let connected = attempt.await.unwrap_or_else(|ended| Err(ended.to_string()));
        connected.map_err(|why| PeerError::Connect { host: to.host.clone(), port: to.port, why })
    }

    async fn connect(&self, to: &PeerAddress) -> Result<Sender, String> {
        let local = self.local.filter(|(me, _)| *me == to.node);
        let host = local.map_or_else(|| to.host.clone(), |(_, address)| address.to_string());
        let begun = Tick::now();
        let tcp = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((host.as_str(), to.port))).await;
        let tcp = tcp.map_err(|_| format!("no connection within {CONNECT_TIMEOUT:?}"))?;
        let tcp = tcp.map_err(|error| error.to_string())?;
        self.round_trips.note(to.node, begun, Tick::now());
        let connect = async {
            tcp.set_nodelay(true).map_err(|error| error.to_string())?;
            // Close the connection if data stays unacknowledged for 5 s, long before TCP's retransmissions would give up.
            rustix::net::sockopt::set_tcp_user_timeout(&tcp, 5000).map_err(|error| error.to_string())?;
            let name = ServerName::try_from(to.host.clone()).map_err(|error| error.to_string())?;
            let tls = tokio_rustls::TlsConnector::from(self.tls.clone());
            let tls = tls.connect(name, tcp).await.map_err(|error| error.to_string())?;
            let shown = tls.get_ref().1.peer_certificates().and_then(|certs| certs.first());
            let node = shown.ok_or("it presented no certificate".to_string())?;
            let node = crate::pki::node_of(node).map_err(|error| error.to_string())?;
            if node != to.node {
                return Err(format!("node {node} answers there instead of node {}", to.node));
            }
            let handshake = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
            let (sender, connection) = handshake.handshake(TokioIo::new(tls)).await.map_err(|e| e.to_string())?;
            // Ignore the result of the HTTP/2 connection's task, because `sender.is_closed()` shows when the connection has ended.
            tokio::spawn(async move { drop(connection.await) });
            Ok(sender)
        };
        let limit = self.with_round_trips(CONNECT_TIMEOUT, 2, to.node);
        match tokio::time::timeout(limit, connect).await {
            Ok(result) => result,
            Err(_) => Err(format!("no TLS handshake within {limit:.1?}")),
        }
    }
}

/// The header in a response to a report that says why the controller has no Raft quorum.
pub const NO_QUORUM: http::HeaderName = http::HeaderName::from_static("pgstead-no-quorum");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::tls;
    use crate::pki;

    #[test]
    fn calls_go_to_an_announced_address_until_it_is_recorded() {
        tls::install_provider();
        let ca = pki::make_ca("test").unwrap();
        let pair = pki::make_node(&ca, NodeId::from_u128(1), ["a"]).unwrap();
        let keys = KeyList::new(&ca.cert_pem, Default::default()).unwrap();
        let peers = Peers::new(tls::client(&ca.cert_pem, &pair).unwrap(), keys);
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
