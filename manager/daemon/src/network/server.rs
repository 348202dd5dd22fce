//! Serves the daemon's only port: accepts connections, terminates TLS, and serves the public API and the internal routes over HTTP/1.1 and
//! HTTP/2. Each request knows which node sent it. The controller is told when a node's report connection closes.

use super::bulk_work::{PLACES_FOR_LONG_STEPS, Queue};
use super::key_list::{KeyList, NotAPeer};
use crate::pki::presented::Presented;
use crate::stop_signal::stopped;
use crate::tasks;
use axum::Router;
use axum::extract::DefaultBodyLimit;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use pgstead_api::origin::ClientLink;
use pgstead_types::NodeId;
use rustls::ServerConfig;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, SemaphorePermit, TryAcquireError, mpsc, watch};
use tokio_rustls::server::TlsStream;

/// The limit of connections without a node's certificate; further ones are closed at once. It bounds memory, and is far above what
/// operators need. Connections between nodes are not counted, so anonymous clients cannot crowd them out.
const ANONYMOUS_MAX: usize = 500;
/// The limit of connections from edges. They are counted apart, so anonymous clients cannot crowd them out, nor can they crowd out operators.
const FROM_EDGES_MAX: usize = 8 * pgstead_types::network::edges::EDGES_MAX;
/// The limit of concurrent TLS handshakes. Further connections wait in the kernel's queue, and a handshake takes a few milliseconds.
const HANDSHAKES_MAX: usize = 500;
/// A connection is closed if the client has not sent complete request headers within this time.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The limit of concurrent requests on one HTTP/2 connection.
const STREAMS_MAX: u32 = 64;
/// A client that acknowledges no data for this long has vanished. Without the limit, its stream would keep its slot for 15 minutes.
const UNACKNOWLEDGED_MS_MAX: u32 = 60_000;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

static NEXT_CONNECTION: AtomicU64 = AtomicU64::new(1);
static HANDSHAKE_STEPS: Queue = Queue::new(PLACES_FOR_LONG_STEPS);

/// An accepted connection. The request handlers get it as an axum extension.
#[derive(Debug)]
pub struct Connection {
    pub id: u64,
    /// The node that the client was accepted as when it connected, if any.
    pub peer: Option<NodeId>,
    /// The client's certificates, if they name a node.
    pub presented: Option<Presented>,
    /// Whether a node's report has arrived on this connection.
    pub reports: AtomicBool,
    /// Whether a Raft message has arrived on this connection.
    pub raft: AtomicBool,
}

impl Connection {
    /// Why the key list refuses the client at this moment. `None` if it is accepted, or does not claim to be a node.
    pub fn refusal(&self, keys: &KeyList) -> Option<NotAPeer> {
        keys.check(self.presented.as_ref()?).err()
    }
}

/// The channels on which the server announces that a node's connection has closed.
#[derive(Clone)]
pub struct CloseListeners {
    /// Receives a notice when a connection that carried a node's reports has closed.
    pub reports: mpsc::UnboundedSender<Closed>,
    /// Receives a notice when a connection that carried Raft messages has closed.
    pub raft: mpsc::UnboundedSender<Closed>,
}

/// The free places for connections that are not from a node.
struct Places {
    anonymous: Semaphore,
    edges: Semaphore,
}

impl Places {
    fn new() -> Self {
        Self { anonymous: Semaphore::new(ANONYMOUS_MAX), edges: Semaphore::new(FROM_EDGES_MAX) }
    }

    /// A node's connection takes no place.
    fn take(&self, peer: Option<NodeId>, is_edge: bool) -> Result<Option<SemaphorePermit<'_>>, TryAcquireError> {
        let free = if is_edge { &self.edges } else { &self.anonymous };
        peer.is_none().then(|| free.try_acquire()).transpose()
    }
}

/// The notice that a connection from another node has closed.
#[derive(Clone, Copy, Debug)]
pub struct Closed {
    pub node: NodeId,
    pub connection: u64,
}

/// Serves until `stop` turns true. Open connections then get a short grace period before they are closed.
pub async fn serve(
    listener: TcpListener,
    tls: Arc<ServerConfig>,
    keys: KeyList,
    router: Router,
    listeners: CloseListeners,
    mut stop: watch::Receiver<bool>,
) {
    let acceptor = tokio_rustls::TlsAcceptor::from(tls);
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let places = Arc::new(Places::new());
    // Raft's snapshots of the record are the largest request bodies between nodes. The public API has its own, smaller limit.
    let router = router.layer(DefaultBodyLimit::max(64 << 20));
    // This builds each handler with its layers once. Otherwise axum builds them for every request.
    let router: Router = router.with_state(());
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stopped(&mut stop) => return,
        };
        let tcp = match accepted {
            Ok((tcp, _)) => tcp,
            Err(error) => {
                // The process has probably run out of file descriptors. Wait briefly, so that other connections can close.
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        let Ok(handshake) = handshakes.clone().acquire_owned().await else { return };
        let (places, keys) = (places.clone(), keys.clone());
        let (acceptor, router, listeners, stop) = (acceptor.clone(), router.clone(), listeners.clone(), stop.clone());
        tasks::spawn(async move {
            let Some(tls) = handshaken(tcp, acceptor).await else { return };
            drop(handshake);
            connection(tls, &keys, &places, router, listeners, stop).await;
        });
    }
}

async fn handshaken(tcp: TcpStream, acceptor: tokio_rustls::TlsAcceptor) -> Option<TlsStream<TcpStream>> {
    let _ = tcp.set_nodelay(true);
    let handshake = async {
        // Without the client's first bytes, the first turn in the queue would be wasted.
        tcp.readable().await?;
        HANDSHAKE_STEPS.run(acceptor.accept(tcp)).await
    };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(tls)) => Some(tls),
        Ok(Err(_)) | Err(_) => {
            tracing::debug!("a TLS handshake failed");
            None
        }
    }
}

async fn connection(
    tls: TlsStream<TcpStream>,
    keys: &KeyList,
    places: &Places,
    router: Router,
    listeners: CloseListeners,
    mut stop: watch::Receiver<bool>,
) {
    let presented = keys.read(tls.get_ref().1.peer_certificates()).ok();
    let verdict = presented.as_ref().map(|presented| keys.check(presented));
    if verdict == Some(Err(NotAPeer::Cut)) {
        return;
    }
    // Any other refused node is served like an anonymous client. The internal routes then tell it why.
    let peer = presented.as_ref().filter(|_| matches!(verdict, Some(Ok(_)))).map(|presented| presented.node);
    let is_edge = matches!(verdict, Some(Err(NotAPeer::Edge(_))));
    let Ok(_place) = places.take(peer, is_edge) else {
        tracing::warn!("too many connections without a node's certificate; closed one");
        return;
    };
    let id = NEXT_CONNECTION.fetch_add(1, Ordering::Relaxed);
    let connection =
        Arc::new(Connection { id, peer, presented, reports: AtomicBool::new(false), raft: AtomicBool::new(false) });
    let address = tls.get_ref().0.peer_addr().ok().map(|at| at.ip().to_canonical());
    let link = ClientLink::new(stop.clone());
    if peer.is_none() {
        let _ = rustix::net::sockopt::set_tcp_user_timeout(tls.get_ref().0, UNACKNOWLEDGED_MS_MAX);
    }
    // `Router::layer` would copy every route for this connection.
    let (router, caller) = (TowerToHyperService::new(router), (keys.clone(), connection.clone(), link.clone()));
    let service = hyper::service::service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        let (keys, connection, link) = &caller;
        // Check the node again for each request, because a removed node's connection stays open for a moment.
        let node = connection.peer.filter(|_| connection.refusal(keys).is_none());
        let extensions = request.extensions_mut();
        extensions.insert(pgstead_api::origin::Origin { address, node });
        extensions.insert(link.clone());
        extensions.insert(connection.clone());
        hyper::service::Service::call(&router, request)
    });
    let mut builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    builder.http2().timer(TokioTimer::new()).max_concurrent_streams(STREAMS_MAX);
    builder.http2().keep_alive_interval(Some(HEAD_TIMEOUT)).keep_alive_timeout(HEAD_TIMEOUT);
    let serving = builder.serve_connection_with_upgrades(TokioIo::new(tls), service);
    tokio::pin!(serving);
    // A refused node that becomes accepted is disconnected too, so that it connects again as a node.
    let verdict_changed = async {
        let (Some(presented), Some(verdict)) = (&connection.presented, verdict) else {
            return std::future::pending().await;
        };
        keys.verdict_changed(presented, verdict).await;
        keys.time_to_finish(presented.node)
    };
    tokio::pin!(verdict_changed);
    let time_to_finish = loop {
        // A request never closes a node's connection, which also carries other requests.
        tokio::select! {
            _ = &mut serving => break None,
            () = link.hang_up.notified(), if peer.is_none() => break None,
            () = link.close_when_idle.notified(), if peer.is_none() => serving.as_mut().graceful_shutdown(),
            time_to_finish = &mut verdict_changed => break Some(time_to_finish),
            () = stopped(&mut stop) => break Some(Duration::from_secs(2)),
        }
    };
    if let Some(time_to_finish) = time_to_finish {
        serving.as_mut().graceful_shutdown();
        let _ = tokio::time::timeout(time_to_finish, serving).await;
    }
    let Some(node) = peer else { return };
    let closed = Closed { node, connection: id };
    // Sending the notice of a closed connection fails only if the daemon is stopping and the receiver is gone.
    if connection.reports.load(Ordering::Relaxed) {
        let _ = listeners.reports.send(closed);
    }
    if connection.raft.load(Ordering::Relaxed) {
        let _ = listeners.raft.send(closed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_connections_of_a_thousand_nodes_leave_all_places_to_operators() {
        let places = Places::new();
        let of_nodes = Vec::from_iter((0..2000).map(|node| places.take(Some(NodeId::from_u128(node)), false).unwrap()));
        let of_operators = Vec::from_iter(std::iter::from_fn(|| places.take(None, false).ok()).take(of_nodes.len()));
        assert_eq!(of_operators.len(), ANONYMOUS_MAX);
        assert!(places.take(Some(NodeId::from_u128(1)), false).is_ok() && places.take(None, true).is_ok());
    }
}
