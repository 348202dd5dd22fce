//! Combines the routes with the middleware.

use crate::app::App;
use crate::audit_layers::arrival;
use crate::audit_layers::changes::{self, Changes};
use crate::backend::Backend;
use crate::extract::BODY_BYTES_MAX;
use crate::problem::{Code, Problem};
use crate::routes::ROUTES;
use crate::routing::{Answerer, Reach, Route};
use crate::throttle::{self, Throttle};
use crate::{authorize, cluster_needs, forward, guard, openapi, routes, servers, unknown_input, whole_body};
use axum::extract::{DefaultBodyLimit, MatchedPath, Request, State};
use axum::middleware::{from_fn, from_fn_with_state, map_request, map_response};
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use http::{HeaderValue, Method, header};
use std::sync::Arc;
use tower_http::catch_panic::CatchPanicLayer;
use tower_http::request_id::{MakeRequestUuid, PropagateRequestIdLayer, SetRequestIdLayer};
use tower_http::trace::{DefaultOnFailure, DefaultOnRequest, DefaultOnResponse, TraceLayer};
use tracing::Level;

/// Everything under `/v1`, and the health routes beside it.
pub fn router(backend: Arc<dyn Backend>) -> axum::Router {
    let forward = || from_fn_with_state(backend.clone(), forward::to_controller);
    let in_scope = || from_fn_with_state(backend.clone(), authorize::require_scope);
    let needs = || from_fn_with_state(backend.clone(), cluster_needs::meet);
    let running = Changes::new(backend.clone());
    let audit = || from_fn_with_state(running.clone(), changes::run);
    let with_token = router_of(|route| route.answerer != Answerer::Local && route.reach != Reach::NoToken)
        .layer(axum::Extension(routes::status::Surveys::default()))
        .layer(audit())
        .layer(needs())
        .layer(in_scope())
        .layer(forward())
        .layer(from_fn_with_state(backend.clone(), crate::controller_change::repeat_read))
        .merge(router_of(|route| route.answerer == Answerer::Local).layer(audit()).layer(needs()).layer(in_scope()))
        .layer(from_fn(unknown_input::refuse))
        .layer(from_fn_with_state(backend.clone(), servers::name))
        .layer(from_fn_with_state(backend.clone(), authorize::require_token))
        .layer(from_fn_with_state(Throttle::new(backend.clone()), throttle::wait_for_turn))
        .layer(from_fn_with_state(backend.clone(), crate::compromised::refuse_denied));
    // A new node and a person who logs in have no access token yet.
    let without_token = router_of(|route| route.reach == Reach::NoToken)
        .layer(audit())
        .layer(forward())
        .layer(from_fn(unknown_input::refuse));
    with_token
        .merge(without_token)
        .layer(map_request(attach_route))
        .merge(openapi::routes())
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

fn router_of(is_wanted: fn(&Route) -> bool) -> axum::Router<App> {
    ROUTES.iter().filter(|route| is_wanted(route)).fold(axum::Router::new(), |router, route| {
        let method = route.method.parse::<Method>().ok().and_then(|method| MethodFilter::try_from(method).ok());
        let call = route.handler.call;
        let handle = move |State(app): State<App>, request: Request| call(request, app);
        router.route(route.path, on(method.expect("utoipa and axum know the same methods"), handle))
    })
}

/// Gives the request the extension `&'static Route`. HEAD counts as GET.
async fn attach_route(mut request: Request) -> Request {
    let method = if request.method() == Method::HEAD { "GET" } else { request.method().as_str() };
    let path = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
    if let Some(route) = ROUTES.iter().find(|route| route.path == path && route.method == method) {
        request.extensions_mut().insert::<&'static Route>(route);
    }
    request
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
