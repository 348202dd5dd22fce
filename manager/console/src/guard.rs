//! The middleware for every page: it refuses forms from other sites, limits the time, and sets the browser's policies.

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use pgstead_api::console::{FOREIGN_FORM, is_from_own_page, set_policies};
use std::time::Duration;

/// Longer than any request to the API. It also ends a form whose body never arrives.
const PAGE_TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) async fn protect(request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    // A browser never adds a bearer token to another site's request. `pgstead console` adds one, and checks the origin itself.
    let has_bearer = crate::visit::bearer(&parts.headers).is_some();
    let mut answer = if parts.method.is_safe() || has_bearer || is_from_own_page(&parts) {
        let answer = tokio::time::timeout(PAGE_TIMEOUT, next.run(Request::from_parts(parts, body))).await;
        let late = "The node did not answer in time. Check the current state before you try again.\n";
        answer.unwrap_or_else(|_| (StatusCode::GATEWAY_TIMEOUT, late).into_response())
    } else {
        (StatusCode::FORBIDDEN, FOREIGN_FORM).into_response()
    };
    set_policies(answer.headers_mut());
    answer.headers_mut().entry(header::CACHE_CONTROL).or_insert(http::HeaderValue::from_static("no-store"));
    answer
}
