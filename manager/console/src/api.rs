//! Calls this node's API in the same process, with a visitor's token.

use axum::Router;
use axum::body::{Body, Bytes};
use http::{Method, StatusCode, header};
use maud::{Markup, Render, html};
use pgstead_api::origin::{FromConsole, Origin};
use pgstead_api::{Code, Problem, retry_headers};
use pgstead_types::Secret;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tower::ServiceExt;

/// Far more than any page reads.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// One answer of the API, for one part of a page.
pub(crate) type Part<T> = Result<T, Unread>;

/// The reason why a part of a page has no data.
#[derive(Clone, Debug)]
pub(crate) enum Unread {
    /// The API has answered with an error.
    Refused(Problem),
    /// The API has not answered within this time.
    Late(Duration),
}

impl Unread {
    fn failed(why: impl Into<String>) -> Self {
        Self::Refused(Problem::new(Code::Internal, why))
    }

    pub fn text(&self) -> String {
        match self {
            Self::Refused(problem) => problem.detail.clone(),
            Self::Late(limit) => format!("no answer came within {} s", limit.as_secs()),
        }
    }

    pub fn status(&self) -> StatusCode {
        match self {
            Self::Refused(problem) => StatusCode::from_u16(problem.status).unwrap_or(StatusCode::BAD_GATEWAY),
            Self::Late(_) => StatusCode::GATEWAY_TIMEOUT,
        }
    }

    pub fn code(&self) -> Option<Code> {
        match self {
            Self::Refused(problem) => Some(problem.code),
            Self::Late(_) => None,
        }
    }
}

impl Render for Unread {
    fn render(&self) -> Markup {
        let lead = if self.code() == Some(Code::Forbidden) { "Not shown: " } else { "Unknown: " };
        html! { p.unread { b { (lead) } (self.text()) } }
    }
}

/// The headers that make a change apply once, and only to the state that the visitor has seen.
#[derive(Clone, Debug, Default)]
pub(crate) struct Guard {
    /// Sent as `If-Match`.
    pub revision: Option<u64>,
    /// Sent as `Idempotency-Key`.
    pub key: Option<String>,
}

/// The API as one token sees it.
#[derive(Clone)]
pub(crate) struct Api {
    pub router: Router,
    pub token: Secret,
    /// The browser's connection, so that the audit has its address.
    pub origin: Option<Origin>,
    /// Whether the page has already counted toward the token's rate limit.
    pub is_counted: bool,
}

impl Api {
    pub async fn read(&self, path: &str, limit: Duration) -> Part<Bytes> {
        self.call(Method::GET, path, None, Guard::default(), limit).await
    }

    pub async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&serde_json::Value>,
        guard: Guard,
        limit: Duration,
    ) -> Part<Bytes> {
        let mut request = http::Request::builder().method(method).uri(path);
        request = request.header(header::AUTHORIZATION, format!("Bearer {}", self.token.expose()));
        if let Some(revision) = guard.revision {
            request = request.header(header::IF_MATCH, format!("\"{revision}\""));
        }
        if let Some(key) = guard.key {
            request = request.header(retry_headers::KEY, key);
        }
        if let Some(origin) = self.origin {
            request = request.extension(origin);
        }
        if self.is_counted {
            request = request.extension(FromConsole);
        }
        let request = match body {
            Some(body) => request.header(header::CONTENT_TYPE, "application/json").body(Body::from(body.to_string())),
            None => request.body(Body::empty()),
        };
        let why = "the request has a character that HTTP cannot carry; check what you typed";
        let request = request.map_err(|_| Unread::Refused(Problem::new(Code::Malformed, why)))?;
        let exchange = async {
            let Ok(answer) = self.router.clone().oneshot(request).await;
            let status = answer.status();
            let bytes = axum::body::to_bytes(answer.into_body(), ANSWER_BYTES_MAX).await;
            let bytes = bytes.map_err(|error| Unread::failed(format!("the API's answer was cut short: {error}")))?;
            if status.is_success() {
                return Ok(bytes);
            }
            let unexplained = |_| Unread::failed(format!("the API answered {status}"));
            Err(serde_json::from_slice(&bytes).map_or_else(unexplained, Unread::Refused))
        };
        tokio::time::timeout(limit, exchange).await.unwrap_or(Err(Unread::Late(limit)))
    }
}

/// An empty answer reads as `null`.
pub(crate) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Part<T> {
    serde_json::from_slice(if bytes.is_empty() { b"null" } else { bytes }).map_err(|error| {
        Unread::failed(format!("the API's answer is not understood ({error}); finish the upgrade of all hosts"))
    })
}
