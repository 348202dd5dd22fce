//! `/healthz`, `/readyz` and `/metrics`: all that an edge serves on its daemon's port.

use super::status::Status;
use crate::reporting::line_metrics;
use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use std::fmt::Write;

pub fn router(status: Status) -> Router {
    let no_api = "this host is an edge, and has no API; ask a full node\n";
    Router::new()
        .route("/healthz", get(|| std::future::ready("ok\n")))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .fallback(move || std::future::ready((StatusCode::NOT_FOUND, no_api)))
        .with_state(status)
}

async fn ready(State(status): State<Status>) -> Response {
    match status.check_ready() {
        Ok(()) => "ready\n".into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")).into_response(),
    }
}

async fn metrics(State(status): State<Status>) -> Response {
    let gauges = [
        ("pgstead_edge_ready", "Whether this edge can serve clients.", u64::from(status.check_ready().is_ok())),
        ("pgstead_edge_routes_revision", "Revision of the record behind this edge's routes.", status.revision()),
    ];
    let mut text = line_metrics::render(&status.lines, status.me);
    for (name, help, value) in gauges {
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge\n{name}{{node=\"{}\"}} {value}", status.me);
    }
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
}
