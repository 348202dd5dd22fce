//! Takes a browser's requests to the console of a living node, with the profile's token. A node with a quorum comes first.

use super::Client;
use super::answer::describe;
use super::error::ClientError;
use super::https::{Server, connect};
use crate::console::READY_PATH;
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use http::request::Parts;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::SendRequest;
use pgstead_types::Tick;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

const PROBE_EVERY: Duration = Duration::from_secs(1);
/// Enough for a new connection to another continent.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
/// New hosts and a rotated CA are learnt this often.
const LEARN_EVERY: Duration = Duration::from_secs(60);
/// Longer than the console's own limit for a page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(95);
const PAGE_BYTES_MAX: usize = 16 << 20;
/// A browser opens six connections to a site.
const IDLE_MAX: usize = 8;
/// A read goes to at most this many nodes.
const ATTEMPTS_MAX: usize = 3;

type Connection = SendRequest<Full<Bytes>>;

pub struct ConsoleRelay {
    client: Client,
    chosen: watch::Sender<Option<Server>>,
    idle: Mutex<Vec<(Server, Connection)>>,
}

impl ConsoleRelay {
    /// Fails if the token is refused, or if no node serves the console.
    pub async fn new(client: Client) -> Result<Self, ClientError> {
        client.whoami().await?;
        let relay = Self { client, chosen: watch::Sender::new(None), idle: Mutex::default() };
        relay.choose(super::ANSWER_TIMEOUT).await?;
        Ok(relay)
    }

    /// Chooses another node whenever the chosen one is silent or has no quorum.
    pub async fn watch_nodes(&self) -> ! {
        let mut learnt_at = Tick::now();
        loop {
            tokio::time::sleep(PROBE_EVERY).await;
            // A page reports the failure, if it lasts.
            let _ = self.choose(PROBE_TIMEOUT).await;
            if Tick::now().since(learnt_at) > LEARN_EVERY {
                let _ = tokio::time::timeout(PROBE_TIMEOUT, self.client.whoami()).await;
                learnt_at = Tick::now();
            }
        }
    }

    /// A read goes on at another node if the chosen one fails. A form is sent once.
    pub async fn send(&self, asked: &Parts, body: Bytes) -> Result<Response<Bytes>, ClientError> {
        let mut tried = Vec::new();
        while tried.len() < ATTEMPTS_MAX {
            let mut chosen = self.chosen.subscribe();
            let Some(server) = chosen.borrow_and_update().clone() else { break };
            let exchange = self.exchange(&server, asked, body.clone(), PAGE_TIMEOUT);
            if !asked.method.is_safe() {
                return exchange.await.map_err(|why| ClientError::Lost { server: server.to_string(), why });
            }
            let why = tokio::select! {
                answer = exchange => match answer {
                    Ok(answer) => return Ok(answer),
                    Err(why) => why,
                },
                _ = chosen.changed() => {
                    tried.push((server.to_string(), "another node was chosen meanwhile".to_string()));
                    continue;
                }
            };
            tried.push((server.to_string(), why));
            // A slow node is better than an error page, which does not refresh itself.
            tokio::select! {
                outcome = self.choose(super::ANSWER_TIMEOUT) => outcome?,
                _ = chosen.changed() => {}
            }
        }
        Err(ClientError::Unreachable { tried })
    }

    /// Keeps the chosen node while it has a quorum. Otherwise it takes the first node that has one, or else any node that answers.
    async fn choose(&self, timeout: Duration) -> Result<(), ClientError> {
        let before = self.chosen.borrow().clone();
        let mut servers = self.client.servers.clone();
        let named = self.client.named().into_iter().filter_map(|named| named.parse().ok());
        servers.extend(named.filter(|named| !self.client.servers.contains(named)));
        let first = before.or_else(|| servers.first().cloned());
        let (mut without_quorum, mut tried) = (None, Vec::new());
        let rounds: [Vec<Server>; 2] = servers.into_iter().partition(|server| Some(server) == first.as_ref()).into();
        for round in rounds {
            let probe = async |server: Server| (self.has_quorum(&server, timeout).await, server);
            let mut probes: FuturesUnordered<_> = round.into_iter().map(probe).collect();
            while let Some((has_quorum, server)) = probes.next().await {
                match has_quorum {
                    Ok(true) => {
                        self.take(server);
                        return Ok(());
                    }
                    Ok(false) => without_quorum = without_quorum.or(Some(server)),
                    Err(why) => tried.push((server.to_string(), why)),
                }
            }
        }
        without_quorum.map(|server| self.take(server)).ok_or(ClientError::Unreachable { tried })
    }

    fn take(&self, server: Server) {
        self.idle().retain(|(of, _)| *of == server);
        self.chosen.send_if_modified(|chosen| chosen.replace(server.clone()) != Some(server));
    }

    async fn has_quorum(&self, server: &Server, timeout: Duration) -> Result<bool, String> {
        let (asked, ()) = Request::get(READY_PATH).body(()).map_err(|error| error.to_string())?.into_parts();
        match self.exchange(server, &asked, Bytes::new(), timeout).await?.status() {
            StatusCode::NO_CONTENT => Ok(true),
            StatusCode::SERVICE_UNAVAILABLE => Ok(false),
            _ => Err("it has no console; upgrade pgstead there".into()),
        }
    }

    async fn exchange(
        &self,
        server: &Server,
        asked: &Parts,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Response<Bytes>, String> {
        let path = asked.uri.path_and_query().map_or("/", |path| path.as_str());
        let mut request = Request::builder().method(&asked.method).uri(path).header(header::HOST, server.authority());
        // The browser's cookies and all other headers stay here.
        for name in [header::CONTENT_TYPE, header::IF_NONE_MATCH] {
            if let Some(value) = asked.headers.get(&name) {
                request = request.header(name, value);
            }
        }
        if let Some(token) = &self.client.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {}", token.expose()));
        }
        let request = request.body(Full::new(body)).map_err(|_| "the token cannot be sent in HTTP".to_string())?;
        let exchange = async {
            // A kept connection may have died unseen, which would leave a form's outcome in doubt.
            let mut connection = match asked.method.is_safe().then(|| self.idle_connection(server)).flatten() {
                Some(connection) => connection,
                None => connect(server, &self.client.tls()).await.map_err(|error| error.to_string())?,
            };
            connection.ready().await.map_err(|error| describe(&error))?;
            let (head, body) = connection.send_request(request).await.map_err(|error| describe(&error))?.into_parts();
            let body = Limited::new(body, PAGE_BYTES_MAX).collect().await;
            let body = body.map_err(|error| format!("the answer was cut short: {error}"))?.to_bytes();
            let mut idle = self.idle();
            if idle.len() < IDLE_MAX {
                idle.push((server.clone(), connection));
            }
            Ok(Response::from_parts(head, body))
        };
        let late = |_| Err(format!("no answer within {:.1} s", timeout.as_secs_f32()));
        tokio::time::timeout(timeout, exchange).await.unwrap_or_else(late)
    }

    fn idle_connection(&self, server: &Server) -> Option<Connection> {
        let mut idle = self.idle();
        idle.retain(|(_, connection)| !connection.is_closed());
        let place = idle.iter().position(|(of, _)| of == server)?;
        Some(idle.swap_remove(place).1)
    }

    fn idle(&self) -> MutexGuard<'_, Vec<(Server, Connection)>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
