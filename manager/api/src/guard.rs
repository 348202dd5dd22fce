//! The middleware for every request: token check, time limit, log line, and the answer after a panic.

use crate::backend::Backend;
use crate::problem::{Code, Problem};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::header;
use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

/// Longer than the longest wait that a request may ask for (60 s) with a forward on top; shorter would cut long polls,
/// longer would let dead peers pile up.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(75);

/// Lets only holders of the admin token through.
pub async fn require_token(State(backend): State<Arc<dyn Backend>>, request: Request, next: Next) -> Response {
    if backend.record().deployment.is_none() {
        // A node without the record cannot check the token. This code makes clients ask another node.
        return Problem::new(
            Code::NoController,
            "this node has just joined and has not received the record yet; nothing was done. Ask another node, or \
             try again shortly. If this persists, check that the other nodes can reach this one",
        )
        .into_response();
    }
    match bearer(&request) {
        Some(token) if backend.authenticate(token) => next.run(request).await,
        Some(_) => Problem::new(
            Code::Unauthorized,
            "the token is not this deployment's; expected the admin token that `pgstead init` saved in admin.json: check the token \
             in your profile",
        )
        .into_response(),
        None => Problem::new(
            Code::Unauthorized,
            "the request has no token; expected the header authorization: Bearer <admin token>",
        )
        .into_response(),
    }
}

fn bearer(request: &Request) -> Option<&str> {
    let value = request.headers().get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then_some(token.trim())
}

/// Ends a request that takes too long, including one whose body never arrives.
pub async fn limit_time(request: Request, next: Next) -> Response {
    match tokio::time::timeout(REQUEST_TIMEOUT, next.run(request)).await {
        Ok(answer) => answer,
        Err(_) => Problem::new(
            Code::OutcomeUnknown,
            format!(
                "the node did not answer within {} s; the outcome is unknown: check the current state before you \
                 try again",
                REQUEST_TIMEOUT.as_secs()
            ),
        )
        .into_response(),
    }
}

/// A panic ends one request, never the node.
pub fn after_panic(panic: Box<dyn Any + Send + 'static>) -> Response {
    let text = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no text");
    tracing::error!(panic = text, "a request panicked");
    Problem::new(
        Code::Internal,
        "the node failed to answer because of a bug; for details, search its log for this request's x-request-id",
    )
    .into_response()
}

/// The span of a request. Neither headers nor the query go into it.
pub fn span(request: &http::Request<axum::body::Body>) -> tracing::Span {
    let id = request.headers().get("x-request-id").and_then(|id| id.to_str().ok()).unwrap_or("-");
    tracing::info_span!("request", method = %request.method(), path = request.uri().path(), request_id = id)
}
