//! The style sheet, the script and the icon. They are in the binary, and need no login.

use crate::console::Console;
use axum::Router;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::{HeaderMap, StatusCode, header};
use std::sync::LazyLock;

const STYLE: &str = concat!(
    include_str!("../assets/base.css"),
    include_str!("../assets/overview.css"),
    include_str!("../assets/cluster.css"),
);
const SCRIPT: &str = include_str!("../assets/console.js");
const ICON: &str = include_str!("../assets/icon.svg");

/// A hash of the assets. An open page loads itself again when an upgrade changes it.
pub(crate) static VERSION: LazyLock<String> = LazyLock::new(|| {
    let hash = ring::digest::digest(&ring::digest::SHA256, [STYLE, SCRIPT, ICON].concat().as_bytes());
    hash.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect()
});

pub(crate) fn routes() -> Router<Console> {
    let route = |kind: &'static str, text: &'static str| get(async move |asked: HeaderMap| serve(&asked, kind, text));
    Router::new()
        .route("/ui/console.css", route("text/css; charset=utf-8", STYLE))
        .route("/ui/console.js", route("text/javascript; charset=utf-8", SCRIPT))
        .route("/ui/icon.svg", route("image/svg+xml", ICON))
}

fn serve(asked: &HeaderMap, kind: &'static str, text: &'static str) -> Response {
    let tag = format!("\"{}\"", *VERSION);
    let is_cached = asked.get(header::IF_NONE_MATCH).is_some_and(|known| *known == tag);
    let headers = [(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "no-cache"), (header::ETAG, &tag)];
    if is_cached { (StatusCode::NOT_MODIFIED, headers).into_response() } else { (headers, text).into_response() }
}
