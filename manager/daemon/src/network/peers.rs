//! Connections to other nodes: HTTP/2 over mutual TLS, one per peer and lane, opened when needed and kept. The key list is checked
//! before every call.
//!
//! This module also remembers two facts that the record may lack: that a peer has declared this node removed, and the new address that a
//! peer has announced. Recording that address may need the vote of that very peer.

use super::credentials::Credentials;
use super::key_list::{KeyList, NotAPeer, Proof};
use super::pulses::Pulses;
use super::round_trips::RoundTrips;
use super::tls;
use super::whole_requests::WholeRequests;
use crate::host::identity::NodeIdentity;
use crate::host::saved_keys::SavedKeys;
use crate::pki::presented::{Presented, PublicKey};
use crate::pki::validity::SigningClock;
use crate::tasks;
use axum::body::Body;
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use pgstead_api::servers::authority;
use pgstead_types::record::NodeRecord;
use pgstead_types::trust::key_list::ListedKeys;
use pgstead_types::{NodeId, Tick, WallTime};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// The time limit for the TCP handshake, and again for the TLS handshake, which also gets the measured round trips. A lost SYN is not
/// retransmitted sooner.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1000);
/// The size limit for a response from another node. Raft's snapshots travel in requests, so this limit does not affect them.
const ANSWER_MAX: usize = 64 << 20;

/// While a forwarded request waits, its connection is pinged after this much silence, and ends if the ping gets no answer in time.
/// The ping's answer waits behind a lost packet too. Together they stay well below the 20 s that a client waits.
const FORWARD_PING_AFTER: Duration = Duration::from_secs(2);
const FORWARD_PING_TIMEOUT: Duration = Duration::from_secs(6);

/// A replaced connection stays open this long. The controller would take the end of a node's only report connection for its death.
const REPLACED_STAYS: Duration = Duration::from_secs(5);

/// The response header that tells a node that it was removed from the deployment.
pub const REMOVED: http::HeaderName = http::HeaderName::from_static("pgstead-removed");

/// The purpose of a connection to a peer. With separate connections, Raft's heartbeats never wait behind other traffic, and a closed report
/// connection is a sign that the node has died.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lane {
    Raft,
    Report,
    Api,
    /// Clients' requests on their way to the controller. They may take a minute, so the connection itself is checked meanwhile.
    Forward,
    /// WAL that a member fetches during a change of leader.
    Wal,
    /// The pages of a copy that resumes.
    Copy,
    /// The pings that measure a line.
    Ping,
    /// The pings that show whether a line carries full packets.
    LargePing,
    /// Sealed Raft messages and greetings. Only the witness is accepted on this lane, and it is accepted on no other.
    Witness,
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

/// An open connection, and what the other node presented on it.
#[derive(Clone)]
struct Link {
    sender: SendRequest<Body>,
    presented: Arc<Presented>,
}

type Slot = Arc<tokio::sync::Mutex<Option<Link>>>;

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
    credentials: Arc<Credentials>,
    keys: KeyList,
    /// The trust serial for which this node has saved its key list and loaded its certificate.
    trust_loaded: Arc<AtomicU64>,
    clock: SigningClock,
    slots: Arc<Mutex<BTreeMap<(NodeId, Lane), Slot>>>,
    renewals: Arc<AtomicU64>,
    moved: Arc<Mutex<BTreeMap<NodeId, Moved>>>,
    /// For each node that did not answer the last Raft message: the error.
    raft_errors: Arc<Mutex<BTreeMap<NodeId, String>>>,
    removed: watch::Sender<bool>,
    round_trips: RoundTrips,
    pulses: Pulses,
    /// This node's id and its listen address, if that address differs from the node's configured `host`.
    local: Option<(NodeId, IpAddr)>,
}

impl Peers {
    pub fn new(identity: &NodeIdentity, saved: &SavedKeys) -> anyhow::Result<Self> {
        let credentials = Arc::new(Credentials::new(identity, &saved.endorsements)?);
        Ok(Self {
            tls: tls::peer_client(&credentials.chain())?,
            credentials,
            keys: KeyList::new(&identity.ca_pem, saved.listed.clone())?,
            trust_loaded: Arc::default(),
            clock: SigningClock::default(),
            slots: Arc::default(),
            renewals: Arc::default(),
            moved: Arc::default(),
            raft_errors: Arc::default(),
            removed: watch::Sender::new(false),
            round_trips: RoundTrips::default(),
            pulses: Pulses::default(),
            local: None,
        })
    }

    /// For a local command that calls this host's daemon. It accepts the node's own key, whatever became of the CA and the key list.
    pub fn for_own_daemon(identity: &NodeIdentity) -> anyhow::Result<Self> {
        let roots = [(identity.node, identity.signer()?.root_pem().to_string())].into();
        let listed = ListedKeys { roots, enforced: true, ..ListedKeys::default() };
        Self::new(identity, &SavedKeys { listed, endorsements: Vec::new() })
    }

    /// Makes this node's calls to itself use `listen`. Behind NAT, a host may not be able to reach its own public address.
    pub fn listening_on(self, me: NodeId, listen: Option<IpAddr>) -> Self {
        Self { local: listen.map(|address| (me, address)), ..self }
    }

    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    pub fn trust_loaded(&self) -> u64 {
        self.trust_loaded.load(Ordering::Relaxed)
    }

    pub fn note_trust_loaded(&self, serial: u64) {
        self.trust_loaded.store(serial, Ordering::Relaxed);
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

    pub fn pulses(&self) -> &Pulses {
        &self.pulses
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
        if matches!(lane, Lane::Raft | Lane::Witness) {
            self.note_raft_error(to.node, answer.as_ref().err());
        }
        match (&answer, lane) {
            (Ok(_), Lane::Raft) => self.pulses.note(to.node, Tick::now()),
            (Err(PeerError::Connect { .. } | PeerError::Broken(_)), Lane::Raft) => self.pulses.interrupt(to.node),
            _ => {}
        }
        answer
    }

    /// Makes the next calls to this node open new connections. After a line has healed, the old ones would wait out TCP's back-off.
    /// Calls that are under way finish on their old connections.
    pub fn renew_connections(&self, node: NodeId) {
        let mut slots = self.slots.lock().expect("nothing panics while it holds the slots");
        let replaced: Vec<Slot> =
            slots.iter_mut().filter(|((to, _), _)| *to == node).map(|(_, slot)| std::mem::take(slot)).collect();
        self.renewals.fetch_add(1, Ordering::Relaxed);
        tasks::spawn(async move {
            tokio::time::sleep(REPLACED_STAYS).await;
            drop(replaced);
        });
    }

    /// How often [`Self::renew_connections`] has run.
    pub fn renewals(&self) -> u64 {
        self.renewals.load(Ordering::Relaxed)
    }

    /// Makes the next call on this lane open a new connection.
    pub fn forget_connection(&self, node: NodeId, lane: Lane) {
        self.slots.lock().expect("nothing panics while it holds the slots").remove(&(node, lane));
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

    /// Posts a JSON body and reads the whole response, within `timeout`. Only Raft and reports need this; the others use `calls`.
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

    /// Sends one request on a new connection, which lasts as long as the answer's body. `timeout` applies to the answer's head.
    pub async fn open_stream(
        &self,
        to: &PeerAddress,
        mut request: http::Request<Bytes>,
        timeout: Duration,
    ) -> Result<http::Response<Body>, PeerError> {
        let to = self.present(to);
        let not_sent = |why| PeerError::Connect { host: to.host.clone(), port: to.port, why };
        if request.uri().authority().is_none() {
            let uri = format!("https://{}{}", authority(&to.host, to.port), request.uri());
            *request.uri_mut() = uri.parse::<http::Uri>().map_err(|error| not_sent(error.to_string()))?;
        }
        *request.version_mut() = http::Version::HTTP_2;
        let mut link = self.connect(&to, Lane::Api).await.map_err(not_sent)?;
        let answer = tokio::time::timeout(timeout, link.sender.send_request(request.map(Body::from))).await;
        let answer =
            answer.map_err(|_| PeerError::Timeout(timeout))?.map_err(|error| PeerError::Broken(error.to_string()))?;
        self.note_headers(answer.headers(), &link.presented);
        let holding = move |frame| {
            let _until_the_body_ends = &link;
            frame
        };
        Ok(answer.map(|body| Body::new(body.map_frame(holding))))
    }

    /// Posts a body that is still being written, on the lane's own connection. Returns the body of a successful answer.
    pub async fn post_stream(&self, to: &PeerAddress, lane: Lane, path: &str, body: Body) -> Result<Body, PeerError> {
        let to = self.present(to);
        let Link { mut sender, presented } = self.link(&to, lane).await?;
        let uri = format!("https://{}{path}", authority(&to.host, to.port));
        let request = http::Request::post(uri).version(http::Version::HTTP_2).body(body);
        let request = request.map_err(|error| PeerError::Broken(error.to_string()))?;
        let answer = sender.send_request(request).await.map_err(|error| PeerError::Broken(error.to_string()))?;
        self.note_headers(answer.headers(), &presented);
        match answer.status().is_success() {
            true => Ok(Body::new(answer.into_body())),
            false => Err(PeerError::Broken(format!("it answered {}", answer.status()))),
        }
    }

    async fn exchange(
        &self,
        to: &PeerAddress,
        lane: Lane,
        request: http::Request<Bytes>,
    ) -> Result<http::Response<Bytes>, PeerError> {
        let Link { mut sender, presented } = self.link(to, lane).await?;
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
        let request = http::Request::from_parts(parts, Body::from(body));
        let sent = Tick::now();
        let answer = sender.send_request(request).await.map_err(|error| PeerError::Broken(error.to_string()))?;
        // Measure round trips only with Raft messages, reports and pings. On the other connections, any request may take long to process.
        if matches!(lane, Lane::Raft | Lane::Report | Lane::Ping) {
            self.round_trips.note(to.node, sent, Tick::now());
        }
        let (parts, body) = answer.into_parts();
        self.note_headers(&parts.headers, &presented);
        let body = Limited::new(body, ANSWER_MAX).collect().await.map_err(|e| PeerError::Broken(e.to_string()))?;
        Ok(http::Response::from_parts(parts, body.to_bytes()))
    }

    fn note_headers(&self, headers: &http::HeaderMap, from: &Presented) {
        // An endorsement is not enough to end this daemon, because this node may not have heard of the endorser's removal.
        if headers.contains_key(&REMOVED) && matches!(self.keys.check(from), Ok(Proof::Listed | Proof::SignedByCa)) {
            self.removed.send_replace(true);
        }
        if let Some(median) = headers.get(&MEDIAN_CLOCK).and_then(|value| value.to_str().ok()?.parse().ok()) {
            self.clock.note_median(WallTime(median));
        }
    }

    /// The key that a node presents at exactly this address, on a new connection.
    pub async fn key_at(&self, to: &PeerAddress) -> Result<PublicKey, PeerError> {
        let link = self.connect(to, Lane::Api).await.map_err(|why| PeerError::Connect {
            host: to.host.clone(),
            port: to.port,
            why,
        })?;
        Ok(link.presented.key.clone())
    }

    /// Whether a new call may use an open connection. Raft may reach a removed node until its connection is closed.
    fn is_usable(&self, link: &Link, lane: Lane) -> bool {
        !link.sender.is_closed()
            && match self.keys.check(&link.presented) {
                Ok(_) => lane != Lane::Witness,
                Err(why) => matches!((why, lane), (NotAPeer::Removed, Lane::Raft) | (NotAPeer::Witness, Lane::Witness)),
            }
    }

    async fn link(&self, to: &PeerAddress, lane: Lane) -> Result<Link, PeerError> {
        let slot = {
            let mut slots = self.slots.lock().expect("nothing panics while it holds the slots");
            slots.entry((to.node, lane)).or_default().clone()
        };
        let mut slot = slot.lock_owned().await;
        if let Some(link) = slot.as_ref().filter(|link| self.is_usable(link, lane)) {
            return Ok(link.clone());
        }
        // Connect in a task that outlives the caller. On a slow link, connecting takes longer than a heartbeat's time limit, and the next
        // heartbeat uses the connection.
        let (peers, address) = (self.clone(), to.clone());
        let attempt = tasks::spawn(async move {
            let connected = peers.connect(&address, lane).await;
            *slot = connected.as_ref().ok().cloned();
            connected
        });
        let connected = attempt.await.unwrap_or_else(|ended| Err(ended.to_string()));
        connected.map_err(|why| PeerError::Connect { host: to.host.clone(), port: to.port, why })
    }

    async fn connect(&self, to: &PeerAddress, lane: Lane) -> Result<Link, String> {
        self.keys.check_id(to.node).map_err(|why| refused(to.node, why))?;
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
            // A request for pages waits long for its answer. Without probes, it would not notice that a break has ended the connection.
            if lane == Lane::Copy {
                use rustix::net::sockopt::{set_socket_keepalive, set_tcp_keepidle, set_tcp_keepintvl};
                let second = Duration::from_secs(1);
                let probes = set_tcp_keepidle(&tcp, second).and(set_tcp_keepintvl(&tcp, second));
                probes.and(set_socket_keepalive(&tcp, true)).map_err(|error| error.to_string())?;
            }
            let socket = tcp.as_fd().try_clone_to_owned().map_err(|error| error.to_string())?;
            let name = ServerName::try_from(to.host.clone()).map_err(|error| error.to_string())?;
            let tls = tokio_rustls::TlsConnector::from(self.tls.clone());
            let tls = tls.connect(name, tcp).await.map_err(|error| error.to_string())?;
            let presented = self.keys.read(tls.get_ref().1.peer_certificates()).map_err(|error| error.to_string())?;
            if presented.node != to.node {
                return Err(format!("node {} answers there instead of node {}", presented.node, to.node));
            }
            let verdict = self.keys.check(&presented);
            match (verdict, lane) {
                (Err(NotAPeer::Witness), Lane::Witness) => {}
                (Ok(_), Lane::Witness) => return Err(format!("node {} is no witness", to.node)),
                (Ok(_), _) => {}
                (Err(why), _) => return Err(refused(to.node, why)),
            }
            let presented = Arc::new(presented);
            let mut handshake = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
            if lane == Lane::Forward {
                handshake
                    .timer(TokioTimer::new())
                    .keep_alive_interval(FORWARD_PING_AFTER)
                    .keep_alive_timeout(FORWARD_PING_TIMEOUT);
            }
            let tls = if lane == Lane::Raft { WholeRequests::joining(tls) } else { WholeRequests::passing(tls) };
            let (sender, connection) = handshake.handshake(TokioIo::new(tls)).await.map_err(|e| e.to_string())?;
            tasks::spawn(keep_while_accepted(connection, socket, self.keys.clone(), presented.clone(), verdict));
            Ok(Link { sender, presented })
        };
        let limit = self.with_round_trips(CONNECT_TIMEOUT, 2, to.node);
        match tokio::time::timeout(limit, connect).await {
            Ok(result) => result,
            Err(_) => Err(format!("no TLS handshake within {limit:.1?}")),
        }
    }
}

fn refused(node: NodeId, why: NotAPeer) -> String {
    format!("node {node} is not accepted: {why}")
}

/// Runs an HTTP/2 connection until it ends, or until the key list no longer accepts the other node.
async fn keep_while_accepted(
    connection: impl Future,
    socket: OwnedFd,
    keys: KeyList,
    presented: Arc<Presented>,
    verdict: Result<Proof, NotAPeer>,
) {
    let is_refused = async {
        keys.verdict_changed(&presented, verdict).await;
        tokio::time::sleep(keys.time_to_finish(presented.node)).await;
    };
    tokio::select! {
        // Ignore the result, because `sender.is_closed()` shows when the connection has ended.
        _ = connection => {}
        // Dropping the connection would let running requests finish, so shut the socket down.
        () = is_refused => {
            let _ = rustix::net::shutdown(&socket, rustix::net::Shutdown::Both);
        }
    }
}

/// The header in a response to a report with the median of the nodes' clocks, in milliseconds since 1970.
pub const MEDIAN_CLOCK: http::HeaderName = http::HeaderName::from_static("pgstead-median-clock");

/// The header in a response to a report that says why the controller has no Raft quorum.
pub const NO_QUORUM: http::HeaderName = http::HeaderName::from_static("pgstead-no-quorum");

#[cfg(test)]
mod tests;
