//! Connections to the HTTP servers of users' applications, and the limits that all replays of a gateway share.
//! A request goes to a second server only if no byte of it has reached the first, or if it is idempotent and a reused connection has
//! ended without an answer (RFC 9112, 9.3.1).
//!
//! hyper-util's pool cannot do that. It keeps the request when a connection fails, and does not say whether the connection was reused.

mod body;

pub use body::{Outgoing, full};

use crate::connections::sockets::{HTTP_SERVER, ensure_alive_checked};
use crate::replicas::Breaker;
use crate::routing_table::RouteTable;
use http::{Request, Response};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use pgstead_types::Tick;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};

/// HTTP clients of one gateway. They have a limit of their own, so that they cannot keep Postgres clients out.
const CLIENTS_MAX: usize = 2000;
/// The bodies that wait for a possible replay. Beyond it, a request goes to the leader's region at once.
const KEPT_BYTES_MAX: usize = 64 << 20;
/// Open connections per server. They save a far request one round trip.
const IDLE_MAX: usize = 32;
/// Servers close idle connections after as little as 2 s. A request that crosses that close would be lost.
const IDLE_TIME_MAX: Duration = Duration::from_millis(1500);
/// The last server that is left gets this long to accept a connection.
const CONNECT_MAX: Duration = Duration::from_secs(5);

pub struct HttpBackends {
    pub clients: Arc<Semaphore>,
    pub kept_bytes: Arc<Semaphore>,
    routes: watch::Receiver<Arc<RouteTable>>,
    servers: Mutex<BTreeMap<SocketAddr, Server>>,
}

#[derive(Default)]
struct Server {
    /// With the time of each one's last answer, oldest first.
    idle: Vec<(SendRequest<Outgoing>, Tick)>,
    breaker: Breaker,
    has_trials: bool,
    /// The number of requests that it got, by which equal servers take turns.
    turns: u64,
}

impl Server {
    fn drop_stale(&mut self) {
        let now = Tick::now();
        self.idle.retain(|(idle, since)| !idle.is_closed() && now.since(*since) < IDLE_TIME_MAX);
    }

    fn take_idle(&mut self) -> Option<SendRequest<Outgoing>> {
        self.drop_stale();
        self.idle.pop().map(|(idle, _)| idle)
    }
}

/// `None` unless the request is idempotent, and its whole body is at hand.
fn copy_to_repeat(request: &Request<Outgoing>) -> Option<Request<Outgoing>> {
    let Outgoing { read, rest } = request.body();
    if !request.method().is_idempotent() || rest.as_ref().is_some_and(|rest| !rest.is_end_stream()) {
        return None;
    }
    let mut copy = Request::new(full(read.clone()));
    (*copy.method_mut(), *copy.uri_mut()) = (request.method().clone(), request.uri().clone());
    (*copy.version_mut(), *copy.headers_mut()) = (request.version(), request.headers().clone());
    Some(copy)
}

#[derive(Debug, thiserror::Error)]
pub enum SendError {
    #[error("no backend accepts connections")]
    NoneReached,
    #[error("the backend {0} ended the connection without an answer; it may have run the request")]
    Unanswered(SocketAddr),
}

impl HttpBackends {
    pub fn new(routes: watch::Receiver<Arc<RouteTable>>) -> Arc<Self> {
        let [clients, kept_bytes] = [CLIENTS_MAX, KEPT_BYTES_MAX].map(|limit| Arc::new(Semaphore::new(limit)));
        Arc::new(Self { clients, kept_bytes, routes, servers: Mutex::default() })
    }

    /// Sends the request to the first server that takes it. `groups` are in the order of preference, and the servers of a group take
    /// turns. Servers with an open breaker come after all others.
    pub async fn send(
        self: &Arc<Self>,
        groups: &[&[SocketAddr]],
        mut request: Request<Outgoing>,
    ) -> Result<(SocketAddr, Response<Incoming>), SendError> {
        let order = self.order(groups);
        for (place, address) in order.iter().copied().enumerate() {
            let mut is_new = false;
            while !is_new {
                let idle = self.with_server(address, Server::take_idle);
                is_new = idle.is_none();
                let sender = match idle {
                    Some(idle) => Some(idle),
                    None => self.connect(address, place + 1 == order.len()).await,
                };
                let Some(mut sender) = sender else { break };
                let again = if is_new { None } else { copy_to_repeat(&request) };
                match sender.try_send_request(request).await {
                    Ok(response) => {
                        tokio::spawn(self.clone().keep(address, sender));
                        return Ok((address, response));
                    }
                    Err(mut failed) => {
                        // What has ended this connection has probably ended the other idle ones too.
                        self.with_server(address, |server| server.idle.clear());
                        request = failed.take_message().or(again).ok_or(SendError::Unanswered(address))?;
                    }
                }
            }
        }
        Err(SendError::NoneReached)
    }

    /// Closes the connections to servers that no replay names any more.
    pub fn retain_servers(&self, table: &RouteTable) {
        self.lock().retain(|address, _| is_listed(table, *address));
    }

    fn order(&self, groups: &[&[SocketAddr]]) -> Vec<SocketAddr> {
        let mut servers = self.lock();
        let listed =
            groups.iter().enumerate().flat_map(|(group, all)| all.iter().map(move |address| (group, *address)));
        let mut ranked: Vec<_> = listed
            .map(|(group, address)| {
                let server = servers.entry(address).or_default();
                (server.breaker.is_open(), group, server.turns, address)
            })
            .collect();
        ranked.sort_unstable();
        // The chosen server goes behind all others, so that one that returns does not get every request until it has caught up.
        let last_turn = ranked.iter().map(|(_, _, turns, _)| *turns).max().unwrap_or_default();
        if let Some((.., first)) = ranked.first() {
            servers.entry(*first).or_default().turns = last_turn + 1;
        }
        ranked.into_iter().map(|(.., address)| address).collect()
    }

    async fn connect(self: &Arc<Self>, address: SocketAddr, is_last: bool) -> Option<SendRequest<Outgoing>> {
        let patience =
            if is_last { CONNECT_MAX } else { self.with_server(address, |server| server.breaker.patience()) };
        let began = Tick::now();
        let connected = dial(address, patience).await;
        let starts_trials = self.with_server(address, |server| match &connected {
            Ok(_) => {
                server.breaker.on_answer(began, Tick::now());
                false
            }
            Err(_) => {
                server.idle.clear();
                server.breaker.on_fault(began, Tick::now()) && !std::mem::replace(&mut server.has_trials, true)
            }
        });
        if starts_trials {
            tracing::warn!(%address, "an HTTP backend does not answer, and comes last until it does");
            tokio::spawn(self.clone().try_until_closed(address));
        }
        let (mut sender, connection) = http1::handshake(TokioIo::new(connected.ok()?)).await.ok()?;
        tokio::spawn(connection.with_upgrades());
        sender.ready().await.ok().map(|()| sender)
    }

    /// Keeps the connection for another request, once the answer has been read.
    async fn keep(self: Arc<Self>, address: SocketAddr, mut sender: SendRequest<Outgoing>) {
        if sender.ready().await.is_ok()
            && let Some(server) = self.lock().get_mut(&address)
        {
            server.drop_stale();
            if server.idle.len() < IDLE_MAX {
                server.idle.push((sender, Tick::now()));
            }
        }
    }

    /// The gateway makes these attempts itself, so that no client waits for them.
    async fn try_until_closed(self: Arc<Self>, address: SocketAddr) {
        let next_pause = |server: &mut Server| {
            server.has_trials = server.breaker.is_open() && is_listed(&self.routes.borrow(), address);
            server.has_trials.then(|| server.breaker.next_pause())
        };
        while let Some(pause) = self.with_server(address, next_pause) {
            tokio::time::sleep(pause).await;
            let began = Tick::now();
            if dial(address, CONNECT_MAX).await.is_ok() {
                self.with_server(address, |server| server.breaker.on_answer(began, Tick::now()));
                tracing::info!(%address, "an HTTP backend answers again");
            }
        }
    }

    fn with_server<T>(&self, address: SocketAddr, change: impl FnOnce(&mut Server) -> T) -> T {
        change(self.lock().entry(address).or_default())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, Server>> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn dial(address: SocketAddr, patience: Duration) -> io::Result<TcpStream> {
    let stream = tokio::time::timeout(patience, TcpStream::connect(address)).await??;
    ensure_alive_checked(&stream, &HTTP_SERVER)?;
    Ok(stream)
}

fn is_listed(table: &RouteTable, address: SocketAddr) -> bool {
    let replays = table.network.directory.settings.replays.values();
    replays.flat_map(|replay| replay.backends.values()).any(|servers| servers.contains(&address))
}
