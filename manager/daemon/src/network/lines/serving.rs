//! Answers the pings of other hosts, and gives them this node's own directory.

use super::handle::LineWatch;
use super::messages::{DIRECTORY_PATH, PING_BYTES_MAX, PING_PATH, Ping};
use crate::network::callers::{Caller, nodes_and_edges};
use crate::network::json_body::Json;
use axum::extract::{DefaultBodyLimit, State};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Router};
use pgstead_types::Tick;

impl LineWatch {
    /// The two routes that nodes and edges may call.
    pub fn router(&self) -> Router {
        Router::new()
            .route(PING_PATH, post(ping))
            .route(DIRECTORY_PATH, post(directory))
            .route_layer(DefaultBodyLimit::max(PING_BYTES_MAX))
            .route_layer(axum::middleware::from_fn_with_state(self.peers.keys().clone(), nodes_and_edges))
            .with_state(self.clone())
    }
}

async fn ping(
    State(watch): State<LineWatch>,
    Extension(caller): Extension<Caller>,
    Json(ping): Json<Ping>,
) -> Json<Ping> {
    let (Caller::Node(from) | Caller::Edge(from)) = caller;
    let (mut table, now) = (watch.table(), Tick::now());
    if table.on_ping(from, ping, now) {
        watch.news.notify_one();
    }
    Json(table.ping_for(from, now))
}

/// The body is the version that the caller holds. Hosts of earlier builds send none.
async fn directory(State(watch): State<LineWatch>, held: bytes::Bytes) -> Response {
    let supplied = watch.table().directories.supply(serde_json::from_slice(&held).ok());
    Json(supplied).into_response()
}
