//! Answers the pings of other hosts, and gives them this node's own directory.

use super::handle::LineWatch;
use super::messages::{DIRECTORY, PING, PING_BYTES_MAX};
use crate::network::callers::nodes_and_edges;
use crate::network::calls::{Declined, Handlers, Raw};
use axum::Router;
use axum::extract::DefaultBodyLimit;
use pgstead_types::Tick;
use std::sync::Arc;

impl LineWatch {
    /// The two routes that nodes and edges may call.
    pub fn router(&self) -> Router {
        Handlers::new(Arc::new(self.clone()))
            .on(PING, |watch, call, ping| async move {
                let (mut table, now) = (watch.table(), Tick::now());
                if table.on_ping(call.caller, ping, now) {
                    watch.news.notify_one();
                }
                Ok(table.ping_for(call.caller, now))
            })
            .on(DIRECTORY, |watch, _, held| async move {
                let supplied = watch.table().directories.supply(held);
                serde_json::to_vec(&supplied).map(Raw).map_err(Declined::unavailable)
            })
            .router
            .route_layer(DefaultBodyLimit::max(PING_BYTES_MAX))
            .route_layer(axum::middleware::from_fn_with_state(self.peers.keys().clone(), nodes_and_edges))
    }
}
