//! A route as a plain value. All handlers have one type here, so axum's generic services are compiled once and not for each of them.

use crate::app::App;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use futures::future::BoxFuture;

pub(crate) use pgstead_api_macros::{route, routes};

/// `#[route]` makes one for a handler, and `routes!` lists them.
#[derive(Clone, Copy)]
pub(crate) struct Route {
    pub method: MethodFilter,
    pub path: &'static str,
    pub handle: fn(Request, App) -> BoxFuture<'static, Response>,
    /// The description of an API that has only this route.
    #[cfg(test)]
    pub describe: fn() -> utoipa::openapi::OpenApi,
}

pub(crate) fn router_of(routes: Vec<Route>) -> axum::Router<App> {
    routes.into_iter().fold(axum::Router::new(), |router, Route { method, path, handle, .. }| {
        router.route(path, on(method, move |State(app): State<App>, request: Request| handle(request, app)))
    })
}
