//! The web console: HTML pages that every daemon renders from the answers of its own API.
//!
//! The console has no powers of its own. A `visit` calls the API with the visitor's token, `pages` turn the answers into HTML, and
//! `frame` puts the header around them.

mod actions;
mod api;
mod assets;
mod buttons;
mod console;
mod frame;
mod guard;
mod login;
mod pages;
mod session;
mod slow_reads;
mod sso;
mod visit;
mod widgets;

use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::middleware::from_fn;
use axum::response::{Redirect, Response};
use axum::routing::get;
use console::Console;
use frame::{Page, Section};
use http::StatusCode;
use pgstead_api::Backend;
use pgstead_api::console::{FORM_BYTES_MAX, READY_PATH};
use std::sync::Arc;
use std::time::Duration;
use tower_http::catch_panic::CatchPanicLayer;
use visit::Visit;

/// A part that takes longer says so, and the rest of the page is shown.
const PATIENCE: Duration = Duration::from_secs(1);

/// Everything under `/ui`. `api` is the router of the same node's API.
pub fn router(api: Router, backend: Arc<dyn Backend>) -> Router {
    router_with_patience(api, backend, PATIENCE)
}

/// Like [`router`], with another time limit for each part of a page. Tests need every part, also on a busy machine.
pub fn router_with_patience(api: Router, backend: Arc<dyn Backend>, patience: Duration) -> Router {
    pages::routes()
        .merge(actions::routes())
        .merge(login::routes())
        .merge(sso::routes())
        .merge(assets::routes())
        .route("/", get(async || Redirect::to("/ui")))
        .route("/ui/", get(async || Redirect::to("/ui")))
        .route(READY_PATH, get(readiness))
        .route("/ui/{*unknown}", get(no_such_page))
        .layer(DefaultBodyLimit::max(FORM_BYTES_MAX))
        .layer(CatchPanicLayer::new())
        .layer(from_fn(guard::protect))
        .with_state(Console::new(api, backend, patience))
}

/// Tells `pgstead console` that this node has the console, and whether the node's view is current.
async fn readiness(State(console): State<Console>) -> StatusCode {
    console.backend.ready().map_or(StatusCode::SERVICE_UNAVAILABLE, |()| StatusCode::NO_CONTENT)
}

async fn no_such_page(visit: Visit) -> Response {
    let body = maud::html! {
        h1 { "There is no such page" }
        p { "Check the address, or go to the " a href="/ui" { "overview" } "." }
    };
    visit.show(Page::still("No such page", Section::Overview, body).with_status(StatusCode::NOT_FOUND))
}
