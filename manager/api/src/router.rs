//! Combines the routes with the middleware.

use crate::audit_layers::arrival;
use crate::audit_layers::changes::{self, Changes};
use crate::backend::Backend;
use crate::extract::BODY_BYTES_MAX;
use crate::problem::{Code, Problem};
use crate::route_table::{controller_routes, local_routes};
use crate::routing::router_of;
use crate::throttle::{self, Throttle};
use crate::{authorize, forward, guard, openapi, routes, servers, unknown_input, whole_body};
use axum::extract::DefaultBodyLimit;
use axum::middleware::{from_fn, from_fn_with_state, map_response};
use axum::response::Response;
use http::{HeaderValue, header};
use std::sync::Arc;
use tower_http::catch_panic::CatchPanicLayer;
use tower_http::request_id::{MakeRequestUuid, PropagateRequestIdLayer, SetRequestIdLayer};
use tower_http::trace::{DefaultOnFailure, DefaultOnRequest, DefaultOnResponse, TraceLayer};
use tracing::Level;

/// Everything under `/v1`, and the health routes beside it.
pub fn router(backend: Arc<dyn Backend>) -> axum::Router {
    let forward = || from_fn_with_state(backend.clone(), forward::to_controller);
    let in_scope = || from_fn_with_state(backend.clone(), authorize::require_scope);
    let running = Changes::new(backend.clone());
    let audit = || from_fn_with_state(running.clone(), changes::run);
    let with_token = router_of(controller_routes())
        .layer(axum::Extension(routes::status::Surveys::default()))
        .layer(audit())
        .layer(in_scope())
        .layer(forward())
        .layer(from_fn_with_state(backend.clone(), crate::controller_change::repeat_read))
        .merge(router_of(local_routes()).layer(audit()).layer(in_scope()))
        .layer(from_fn(unknown_input::refuse))
        .layer(from_fn_with_state(backend.clone(), servers::name))
        .layer(from_fn_with_state(backend.clone(), authorize::require_token))
        .layer(from_fn_with_state(Throttle::new(backend.clone()), throttle::wait_for_turn))
        .layer(from_fn_with_state(backend.clone(), crate::compromised::refuse_denied));
    // A new node has a join token and no access token yet.
    let without_token = router_of(routes::join::routes())
        .layer(audit())
        .layer(forward())
        .layer(from_fn(unknown_input::refuse))
        .merge(openapi::routes());
    with_token
        .merge(without_token)
        .merge(routes::health::routes())
        .fallback(no_such_route)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(from_fn_with_state(backend.clone(), arrival::observe))
        .layer(axum::Extension(crate::waiting::WaitingRoom::default()))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .layer(from_fn(whole_body::read))
        .layer(CatchPanicLayer::custom(guard::after_panic))
        .layer(from_fn(guard::limit_time))
        .layer(map_response(no_store))
        .layer(PropagateRequestIdLayer::x_request_id())
        .layer(
            TraceLayer::new_for_http()
                .make_span_with(guard::span)
                .on_request(DefaultOnRequest::new().level(Level::TRACE))
                .on_response(DefaultOnResponse::new().level(Level::DEBUG))
                .on_failure(DefaultOnFailure::new().level(Level::WARN)),
        )
        .layer(SetRequestIdLayer::x_request_id(MakeRequestUuid))
        .with_state(backend)
}

async fn no_such_route(uri: http::Uri) -> Problem {
    let path: String = uri.path().chars().take(200).collect();
    Problem::new(Code::NoSuchRoute, format!("there is no path {path}; GET /v1/openapi.json lists them"))
}

async fn method_not_allowed(method: http::Method, uri: http::Uri) -> Problem {
    let path: String = uri.path().chars().take(200).collect();
    Problem::new(
        Code::MethodNotAllowed,
        format!("{path} does not take {method}; GET /v1/openapi.json lists the allowed methods"),
    )
}

/// Forbids caching, because answers contain passwords and short-lived state.
async fn no_store(mut answer: Response) -> Response {
    answer.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    answer
}
