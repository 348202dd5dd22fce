//! The middleware for every request: time limit, log line, and the answer after a panic.

use crate::masking::masked_path;
use crate::problem::{Code, Problem};
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::any::Any;
use std::time::Duration;

/// Longer than the longest wait that a request may ask for (60 s) with a forward on top; shorter would cut long polls,
/// longer would let dead peers pile up.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(75);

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

/// The span of a request. Neither headers nor the query go into it, and a token in the path is masked.
pub fn span(request: &http::Request<axum::body::Body>) -> tracing::Span {
    let id = request.headers().get("x-request-id").and_then(|id| id.to_str().ok()).unwrap_or("-");
    let path = masked_path(request.uri().path());
    tracing::info_span!("request", method = %request.method(), path = path.as_str(), request_id = id)
}
