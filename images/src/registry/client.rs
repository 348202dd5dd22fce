//! GET requests to one repository: logins, tokens, redirects and deadlines. It does not look into the documents.

use super::challenge::{self, Challenge};
use super::error::PullError;
use crate::limits::DOCUMENT_BYTES_MAX;
use crate::manifest::ManifestError;
use crate::reference::Reference;
use reqwest::header::{ACCEPT, LOCATION, WWW_AUTHENTICATE};
use reqwest::{Response, StatusCode, Url};
use serde::Deserialize;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::timeout;

/// Registries redirect once or twice, to their storage.
const REDIRECTS_MAX: usize = 5;

/// The pauses before a request is repeated, after a server has answered that it is unavailable.
const RETRY_PAUSES: [Duration; 3] = [Duration::from_millis(200), Duration::from_secs(1), Duration::from_secs(3)];

/// A server must send this much within the stall deadline, so a trickle cannot keep a pull alive.
const PIECE_BYTES: usize = 64 << 10;

const MEDIA_TYPES: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json, */*";

#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Deadlines {
    /// For the name lookup, TCP and TLS of one connection.
    pub connect: Duration,
    /// For the headers of a response, including the connection, and then for each 64 KiB of its body.
    pub stall: Duration,
}

impl Default for Deadlines {
    /// A caching registry may first fetch a blob from its upstream, so the stall deadline is generous.
    fn default() -> Self {
        Self { connect: Duration::from_secs(10), stall: Duration::from_secs(30) }
    }
}

enum Credentials<'a> {
    None,
    Basic(&'a Login),
    Bearer(String),
}

pub(super) struct Client<'a> {
    http: reqwest::Client,
    reference: &'a Reference,
    login: Option<&'a Login>,
    /// The answer to the registry's last challenge.
    credentials: Credentials<'a>,
    stall: Duration,
}

impl<'a> Client<'a> {
    pub fn new(
        reference: &'a Reference,
        login: Option<&'a Login>,
        mut tls: rustls::ClientConfig,
        deadlines: Deadlines,
    ) -> Result<Self, PullError> {
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .https_only(true)
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(deadlines.connect)
            .user_agent(concat!("pgstead/", env!("CARGO_PKG_VERSION")));
        // A proxy from the environment would reach its own loopback, not this node's.
        if is_loopback(reference.api_host()) {
            builder = builder.no_proxy();
        }
        let http = builder.build().map_err(PullError::Client)?;
        Ok(Self { http, reference, login, credentials: Credentials::None, stall: deadlines.stall })
    }

    /// `kind` is `manifests` or `blobs`. `name` is a tag or a digest.
    pub async fn get(&mut self, kind: &str, name: &str) -> Result<Body, PullError> {
        let (host, repository) = (self.reference.api_host(), self.reference.repository());
        let url = require_https(Url::parse(&format!("https://{host}/v2/{repository}/{kind}/{name}")).ok(), host)?;
        let mut response = self.follow(&url, &self.credentials).await?;
        // Any request can be challenged, because tokens expire during a long pull.
        if response.status() == StatusCode::UNAUTHORIZED && response.url().origin() == url.origin() {
            self.credentials = self.answer(&response, repository, self.login).await?;
            response = self.follow(&url, &self.credentials).await?;
        }
        // A vanity name redirects to the real registry, which gets no login.
        if response.status() == StatusCode::UNAUTHORIZED
            && response.url().origin() != url.origin()
            && let Some(path) = response.url().path().strip_prefix("/v2/")
            && let Some((there, _)) = path.rsplit_once(&format!("/{kind}/"))
        {
            let anonymous = self.answer(&response, there, None).await?;
            response = self.follow(response.url(), &anonymous).await?;
        }
        if response.status() == StatusCode::NOT_FOUND {
            let separator = if name.contains(':') { '@' } else { ':' };
            return Err(PullError::NotFound { host: host.to_owned(), part: format!("{repository}{separator}{name}") });
        }
        self.accept(&url, response)
    }

    async fn answer(
        &self,
        refusal: &Response,
        repository: &str,
        login: Option<&'a Login>,
    ) -> Result<Credentials<'a>, PullError> {
        let host = host_of(refusal.url());
        let headers = refusal.headers().get_all(WWW_AUTHENTICATE).iter().filter_map(|value| value.to_str().ok());
        let (realm, service) = match challenge::parse(&headers.collect::<Vec<_>>().join(",")) {
            None => return Err(PullError::UnsupportedChallenge { host }),
            Some(Challenge::Basic) => {
                return login.map(Credentials::Basic).ok_or(PullError::LoginRequired { host });
            }
            Some(Challenge::Bearer { realm, service }) => (realm, service),
        };
        let mut url = require_https(Url::parse(&realm).ok(), &host)?;
        // The challenge's own scope is ignored: a pull needs no other right than this.
        let scope = format!("repository:{repository}:pull");
        url.query_pairs_mut().extend_pairs(service.map(|service| ("service", service))).append_pair("scope", &scope);
        let response = self.follow(&url, &login.map_or(Credentials::None, Credentials::Basic)).await?;
        let json = self.accept(&url, response)?.read_document().await?;

        #[derive(Deserialize)]
        struct Grant {
            token: Option<String>,
            access_token: Option<String>,
        }
        let tokens =
            serde_json::from_slice(&json).map_or([None, None], |grant: Grant| [grant.token, grant.access_token]);
        let is_valid = |token: &String| !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
        let token = tokens.into_iter().flatten().find(is_valid);
        token.map(Credentials::Bearer).ok_or(PullError::InvalidToken { host: host_of(&url) })
    }

    /// Sends a request, and repeats it after a passing failure. It begins at `start` again, because a redirect's signature may expire.
    async fn follow(&self, start: &Url, credentials: &Credentials<'_>) -> Result<Response, PullError> {
        for pause in RETRY_PAUSES {
            let response = self.follow_once(start, credentials).await?;
            if !matches!(response.status().as_u16(), 500 | 502..=504) {
                return Ok(response);
            }
            tokio::time::sleep(pause).await;
        }
        self.follow_once(start, credentials).await
    }

    /// Follows redirects. The credentials go only to the host and port of `start`, and only until a redirect leaves them.
    async fn follow_once(&self, start: &Url, credentials: &Credentials<'_>) -> Result<Response, PullError> {
        let mut url = start.clone();
        let mut has_left = false;
        for _ in 0..=REDIRECTS_MAX {
            has_left |= url.origin() != start.origin();
            let request = self.http.get(url.clone()).header(ACCEPT, MEDIA_TYPES);
            let request = match credentials {
                Credentials::Basic(login) if !has_left => request.basic_auth(&login.user, Some(&login.password)),
                Credentials::Bearer(token) if !has_left => request.bearer_auth(token),
                _ => request,
            };
            let host = host_of(&url);
            let response = match timeout(self.stall, request.send()).await {
                Ok(Ok(response)) => response,
                Ok(Err(error)) if error.is_connect() => {
                    return Err(PullError::Connect { host, source: error.without_url() });
                }
                Ok(Err(error)) => return Err(PullError::Broken { host, source: error.without_url() }),
                Err(_) => return Err(PullError::Stalled { host, waited: self.stall }),
            };
            let Some(location) = response.headers().get(LOCATION).filter(|_| response.status().is_redirection()) else {
                return Ok(response);
            };
            url = require_https(location.to_str().ok().and_then(|location| url.join(location).ok()), &host)?;
        }
        Err(PullError::TooManyRedirects { host: host_of(start) })
    }

    fn accept(&self, asked: &Url, response: Response) -> Result<Body, PullError> {
        let host = host_of(response.url());
        let saw_credentials = response.url().origin() == asked.origin();
        match response.status().as_u16() {
            200 => Ok(Body { response, host, stall: self.stall }),
            401 | 403 if saw_credentials && self.login.is_some() => Err(PullError::LoginRefused { host }),
            401 | 403 if saw_credentials => Err(PullError::LoginRequired { host }),
            429 => Err(PullError::RateLimited { host }),
            status => Err(PullError::Status { host, status }),
        }
    }
}

pub(super) struct Body {
    response: Response,
    host: String,
    stall: Duration,
}

impl Body {
    /// `None` at the end of the body.
    pub async fn next_piece(&mut self) -> Result<Option<Vec<u8>>, PullError> {
        let mut piece = Vec::new();
        let fill = async {
            while piece.len() < PIECE_BYTES
                && let Some(chunk) = self.response.chunk().await?
            {
                piece.extend_from_slice(&chunk);
            }
            Ok::<_, reqwest::Error>(())
        };
        match timeout(self.stall, fill).await {
            Ok(Ok(())) => Ok(Some(piece).filter(|piece| !piece.is_empty())),
            Ok(Err(error)) => Err(PullError::Broken { host: self.host.clone(), source: error.without_url() }),
            Err(_) => Err(PullError::Stalled { host: self.host.clone(), waited: self.stall }),
        }
    }

    pub async fn read_document(mut self) -> Result<Vec<u8>, PullError> {
        let mut document = Vec::new();
        while let Some(piece) = self.next_piece().await? {
            document.extend_from_slice(&piece);
            if document.len() as u64 > DOCUMENT_BYTES_MAX {
                return Err(ManifestError::DocumentTooLarge.into());
            }
        }
        Ok(document)
    }
}

fn require_https(url: Option<Url>, named_by: &str) -> Result<Url, PullError> {
    url.filter(|url| url.scheme() == "https").ok_or_else(|| PullError::NotHttps { host: named_by.to_owned() })
}

fn host_of(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

fn is_loopback(registry: &str) -> bool {
    let Ok(url) = Url::parse(&format!("https://{registry}")) else { return false };
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
