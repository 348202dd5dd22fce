//! The typed client: asks the servers of a profile in turn, over TLS that is pinned to the deployment's CA.
//!
//! If a server is unreachable or knows no controller, it has done nothing, and the client asks the next one.
//! A write that may have been sent is retried only if an id or an `Idempotency-Key` makes the repetition harmless.

mod access;
mod addresses;
mod answer;
mod apply;
mod autoscale;
mod backups;
mod calls;
mod certificates;
mod clients;
mod console;
mod dns;
mod dry_run;
mod edges;
mod error;
mod events;
mod followers;
mod history;
mod https;
mod images;
mod imports;
mod keepers;
mod known_nodes;
mod lines;
mod links;
mod lock_outs;
mod maintenance;
mod mesh;
mod minor_upgrade;
mod patience;
mod pause;
mod ports;
mod profile;
mod projects;
mod queries;
mod repeating;
mod replays;
mod sessions;
mod shared_port;
mod sleep;
mod sso;
mod status;
mod top;
mod upgrades;
mod webhooks;

pub use calls::Updated;
pub use console::ConsoleRelay;
pub use error::ClientError;
pub use events::EventQuery;
pub use history::{LogQuery, SeriesQuery};
pub use https::{BadCa, BadServer, ConnectError, Server, pinned_tls};
pub use known_nodes::KnownNodes;
pub use profile::{Profile, ProfileError};
pub use sessions::SessionsAsked;
pub use status::FindingQuery;

use crate::page::{LIMIT_MAX, Page};
use crate::problem::{Code, Problem};
use crate::{retry_headers, servers};
use answer::{Answer, describe, parse, problem};
use bytes::Bytes;
use http::{Method, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::SendRequest;
use pgstead_types::{Secret, Tick};
use repeating::{KeySupport, Retry};
use rustls::ClientConfig;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::sync::Mutex;

/// The timeout for a normal request, including a forward to the controller.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for requests that may copy data or start Postgres. After at most 75 s, a node answers that the work continues.
const COPY_TIMEOUT: Duration = Duration::from_secs(90);
/// While every node says that there is no controller, and so that nothing was done: an election of Raft is over in a second,
/// on a busy host in a few.
const ELECTION_PATIENCE: Duration = Duration::from_secs(8);
/// A request that a rate limit refuses is repeated for this long. Programs that share a token then all get their turn.
const RATE_PATIENCE: Duration = Duration::from_secs(120);
/// The `Retry-After` of a rate limit.
const RATE_PAUSE: Duration = Duration::from_secs(1);
const ASK_AGAIN: Duration = Duration::from_millis(250);
/// A daemon that is restarted answers again by then, and so does another controller.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// A thousand clusters' worth of text many times over; more is not one of our answers.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Longer paths hold no valid name. HTTP cannot carry very long ones, and every server would look unreachable.
const PATH_BYTES_MAX: usize = 4096;

/// The request that a dry run did not send.
#[derive(Debug, serde::Serialize)]
pub struct HeldRequest {
    pub method: String,
    pub path: String,
    /// The route's summary in the API's description.
    pub effect: String,
}

/// Asks one deployment.
pub struct Client {
    servers: Vec<Server>,
    /// The number of leading `servers` that the user has configured. The deployment named the others, which may be unreachable from here.
    chosen: usize,
    /// The trusted CAs in PEM, and the TLS configuration that pins them. Both follow a rotation of the deployment's CA.
    trusted: std::sync::Mutex<(String, Arc<ClientConfig>)>,
    token: Option<Secret>,
    /// The servers that the deployment named in its latest answer.
    named: std::sync::Mutex<Vec<String>>,
    key_support: KeySupport,
    /// The nodes behind those servers.
    named_nodes: std::sync::Mutex<Vec<servers::NamedNode>>,
    /// The last good connection, with its server's index in `servers`.
    kept: Mutex<Option<(usize, SendRequest<Full<Bytes>>)>>,
    /// In a dry run, the receiver of the first change.
    held: Option<tokio::sync::mpsc::Sender<HeldRequest>>,
}

struct Ask<'a> {
    method: Method,
    path: &'a str,
    body: Option<Bytes>,
    revision: Option<u64>,
    timeout: Duration,
    /// The request is a write that is as harmless to repeat as a read.
    is_repeatable: bool,
}

impl Client {
    pub fn new(profile: &Profile) -> Result<Self, ClientError> {
        let more = profile.named.iter().filter(|server| !profile.servers.contains(server));
        let servers: Vec<String> = profile.servers.iter().chain(more).cloned().collect();
        let chosen = profile.servers.len();
        Ok(Self { chosen, ..Self::with(&servers, &profile.ca_pem, Some(profile.token.clone()))? })
    }

    /// Creates a client without an admin token, for `join`.
    pub fn anonymous(servers: &[String], ca_pem: &str) -> Result<Self, ClientError> {
        Self::with(servers, ca_pem, None)
    }

    fn with(servers: &[String], ca_pem: &str, token: Option<Secret>) -> Result<Self, ClientError> {
        let servers = servers.iter().map(|server| server.parse()).collect::<Result<Vec<_>, _>>()?;
        Ok(Self {
            chosen: servers.len(),
            servers,
            trusted: std::sync::Mutex::new((ca_pem.to_string(), pinned_tls(ca_pem)?)),
            token,
            named: Default::default(),
            key_support: KeySupport::default(),
            named_nodes: Default::default(),
            kept: Mutex::new(None),
            held: None,
        })
    }

    /// A client of the same servers with the same token, for a task of its own.
    pub fn another(&self) -> Self {
        Self {
            servers: self.servers.clone(),
            chosen: self.chosen,
            trusted: std::sync::Mutex::new((self.ca_pem(), self.tls())),
            token: self.token.clone(),
            named: Default::default(),
            key_support: KeySupport::default(),
            named_nodes: Default::default(),
            kept: Mutex::new(None),
            held: self.held.clone(),
        }
    }

    /// Nodes that the deployment has named, for [`KnownNodes::learn`].
    pub fn named_nodes(&self) -> Vec<servers::NamedNode> {
        self.named_nodes.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Servers that the deployment has named, for [`Profile::learn`].
    pub fn named(&self) -> Vec<String> {
        self.named.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The CAs that the client trusts after the answers so far, for [`Profile::learn`].
    pub fn ca_pem(&self) -> String {
        self.trusted.lock().unwrap_or_else(PoisonError::into_inner).0.clone()
    }

    fn tls(&self) -> Arc<ClientConfig> {
        self.trusted.lock().unwrap_or_else(PoisonError::into_inner).1.clone()
    }

    fn learn_cas(&self, headers: &http::HeaderMap) {
        let mut trusted = self.trusted.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pem) = crate::ca_bundle::learn(&trusted.0, headers)
            && let Ok(tls) = pinned_tls(&pem)
        {
            *trusted = (pem, tls);
        }
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        parse(self.answer(Ask::get(path)).await?)
    }

    async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
        revision: Option<u64>,
    ) -> Result<T, ClientError> {
        self.with_body(Method::POST, path, body, revision).await
    }

    /// Postgres checks settings, or copies a template and waits for standbys.
    async fn post_slow<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, ClientError> {
        self.ask_with(Ask { method: Method::POST, timeout: COPY_TIMEOUT, ..Ask::get(path) }, body).await
    }

    /// Sends a request that has an id, and repeats it while its outcome is unknown.
    async fn post_long<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, ClientError> {
        let (mut sent, mut silent_since) = (false, None);
        loop {
            let ask = Ask { method: Method::POST, timeout: COPY_TIMEOUT, ..Ask::get(path) };
            let answer = self.ask_with(ask, body).await;
            match &answer {
                // The server is still working on the request.
                Err(ClientError::Problem(problem)) if problem.code == Code::OutcomeUnknown => {
                    (sent, silent_since) = (true, None);
                }
                Err(error) if matches!(error, ClientError::Lost { .. }) || sent && error.was_not_sent() => {
                    sent = true;
                    let now = Tick::now();
                    if now.since(*silent_since.get_or_insert(now)) > SILENCE_MAX {
                        return answer;
                    }
                }
                _ => return answer,
            }
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }

    async fn with_body<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &impl Serialize,
        revision: Option<u64>,
    ) -> Result<T, ClientError> {
        self.ask_with(Ask { method, revision, ..Ask::get(path) }, body).await
    }

    async fn ask_with<T: DeserializeOwned>(&self, ask: Ask<'_>, body: &impl Serialize) -> Result<T, ClientError> {
        let body = serde_json::to_vec(body).expect("request bodies are plain structs");
        parse(self.answer(Ask { body: Some(body.into()), ..ask }).await?)
    }

    /// A whole list, piece by piece.
    async fn all<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>, ClientError> {
        let mut items = Vec::new();
        let mut after = None;
        loop {
            let piece = match &after {
                None => format!("{path}?limit={LIMIT_MAX}"),
                Some(after) => format!("{path}?limit={LIMIT_MAX}&after={after}"),
            };
            let mut page: Page<T> = self.get(&piece).await?;
            items.append(&mut page.items);
            match page.next {
                Some(next) => after = Some(next),
                None => return Ok(items),
            }
        }
    }

    async fn answer(&self, ask: Ask<'_>) -> Result<Answer, ClientError> {
        if ask.path.len() > PATH_BYTES_MAX {
            let why = "a name in this request is far too long; names have at most 63 characters";
            return Err(ClientError::Problem(Problem::new(Code::Malformed, why)));
        }
        self.hold_change(&ask).await?;
        match ask.method.is_safe() || self.token.is_none() {
            true => self.answer_after_election(&ask, None).await,
            false => self.write(&ask).await,
        }
    }

    /// Sends a write with a key, and repeats it while its outcome is unknown, if the deployment honours the key.
    async fn write(&self, ask: &Ask<'_>) -> Result<Answer, ClientError> {
        let retry = Retry::new();
        let first = match self.answer_after_election(ask, Some(&retry)).await {
            Err(error) if error.leaves_doubt() && retry.is_safe() => error,
            answer => return answer,
        };
        let begun = Tick::now();
        while Tick::now().since(begun) < repeating::PATIENCE {
            tokio::time::sleep(ASK_AGAIN).await;
            match self.answer_once(ask, Some(&retry), true).await {
                // "Nothing was done" is true only of the repetition.
                Err(error) if error.leaves_doubt() || error.was_not_sent() => {}
                answer => return answer,
            }
        }
        Err(first)
    }

    async fn answer_after_election(&self, ask: &Ask<'_>, retry: Option<&Retry>) -> Result<Answer, ClientError> {
        let begun = Tick::now();
        loop {
            let last = Tick::now().since(begun) >= ELECTION_PATIENCE;
            match self.answer_once(ask, retry, last).await {
                // Nothing was done. The nodes are electing a controller, or do not know the result yet.
                Err(ClientError::Problem(problem))
                    if matches!(problem.code, Code::NoController | Code::ControllerUnreachable) && !last =>
                {
                    tokio::time::sleep(ASK_AGAIN).await;
                }
                Err(error) if error.code() == Some(Code::RateLimited) && Tick::now().since(begun) < RATE_PATIENCE => {
                    tokio::time::sleep(RATE_PAUSE).await;
                }
                other => return other,
            }
        }
    }

    /// Asks the servers in turn. With `everywhere`, it also tries servers that the user did not configure after a configured one knew no
    /// controller.
    async fn answer_once(&self, ask: &Ask<'_>, retry: Option<&Retry>, everywhere: bool) -> Result<Answer, ClientError> {
        let mut tried = Vec::new();
        let mut refused = None;
        let kept = self.kept.lock().await.take();
        let first = kept.as_ref().map_or(0, |(place, _)| *place);
        // A kept connection may have died unseen, which would leave a write's outcome in doubt for nothing.
        let usable = |sender: &SendRequest<_>| (ask.method.is_safe() || ask.is_repeatable) && !sender.is_closed();
        let mut kept = kept.map(|(_, sender)| sender).filter(usable);
        for turn in 0..self.servers.len() {
            let place = (first + turn) % self.servers.len();
            if place >= self.chosen && refused.is_some() && !everywhere {
                continue;
            }
            let server = &self.servers[place];
            let reused = kept.is_some();
            let mut sender = match kept.take() {
                Some(sender) => sender,
                None => match https::connect(server, &self.tls()).await {
                    Ok(sender) => sender,
                    Err(error) => {
                        tried.push((server.to_string(), error.to_string()));
                        continue;
                    }
                },
            };
            if let Some(retry) = retry {
                // A lost answer cannot say whether the key was honoured, so the client must know that before it sends the write.
                if !self.key_support.is_known()
                    && let Err(why) = self.send(server, &mut sender, &Ask::get("/healthz"), None).await
                {
                    tried.push((server.to_string(), why));
                    continue;
                }
                retry.note_sending(&self.key_support);
            }
            let mut result = self.send(server, &mut sender, ask, retry).await;
            if reused && result.is_err() {
                // Only reads and repeatable writes get here, so it is safe to retry once on a new connection.
                match https::connect(server, &self.tls()).await {
                    Ok(fresh) => {
                        sender = fresh;
                        result = self.send(server, &mut sender, ask, retry).await;
                    }
                    Err(error) => {
                        tried.push((server.to_string(), error.to_string()));
                        continue;
                    }
                }
            }
            match result {
                Ok(answer) => {
                    *self.kept.lock().await = Some((place, sender));
                    match problem(&answer) {
                        None => return Ok(answer),
                        // Another server may be on the side of the network that has the majority.
                        Some(problem) if matches!(problem.code, Code::NoController | Code::ControllerUnreachable) => {
                            refused = Some(problem);
                        }
                        Some(problem) if problem.code == Code::TooManyWaiting => {
                            tried.push((server.to_string(), problem.detail));
                        }
                        Some(problem) => return Err(ClientError::Problem(problem)),
                    }
                }
                Err(why) if ask.method.is_safe() => tried.push((server.to_string(), why)),
                Err(why) => return Err(ClientError::Lost { server: server.to_string(), why }),
            }
        }
        Err(refused.map_or(ClientError::Unreachable { tried }, ClientError::Problem))
    }

    async fn send(
        &self,
        server: &Server,
        sender: &mut SendRequest<Full<Bytes>>,
        ask: &Ask<'_>,
        retry: Option<&Retry>,
    ) -> Result<Answer, String> {
        let mut request = http::Request::builder()
            .method(ask.method.clone())
            .uri(ask.path)
            .header(header::HOST, server.authority())
            .header(header::ACCEPT, "application/json, application/problem+json");
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {}", token.expose()));
        }
        if let Some(revision) = ask.revision {
            request = request.header(header::IF_MATCH, format!("\"{revision}\""));
        }
        if let Some(retry) = retry {
            request = request.header(retry_headers::KEY, retry.key());
        }
        if ask.body.is_some() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        let body = Full::new(ask.body.clone().unwrap_or_default());
        let request = request.body(body).map_err(|_| "the token or the path cannot be sent in HTTP".to_string())?;
        let exchange = async {
            sender.ready().await.map_err(|error| describe(&error))?;
            let answer = sender.send_request(request).await.map_err(|error| describe(&error))?;
            let status = answer.status();
            self.key_support.learn(answer.headers());
            self.learn_cas(answer.headers());
            let named = servers::named_in(answer.headers());
            if !named.is_empty() {
                *self.named.lock().unwrap_or_else(PoisonError::into_inner) = named;
                let nodes = servers::nodes_named_in(answer.headers());
                *self.named_nodes.lock().unwrap_or_else(PoisonError::into_inner) = nodes;
            }
            let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
            let body = body.map_err(|error| format!("the answer was cut short: {error}"))?.to_bytes();
            Ok(Answer { server: server.to_string(), status, body })
        };
        match tokio::time::timeout(ask.timeout, exchange).await {
            Ok(result) => result,
            Err(_) => Err(format!("no answer within {} s", ask.timeout.as_secs())),
        }
    }
}

impl<'a> Ask<'a> {
    fn get(path: &'a str) -> Self {
        Self { method: Method::GET, path, body: None, revision: None, timeout: ANSWER_TIMEOUT, is_repeatable: false }
    }
}
