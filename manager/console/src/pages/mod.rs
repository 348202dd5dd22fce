//! The pages, each in a file or folder of its own.

mod access;
mod backups;
mod cluster;
mod clusters;
mod events;
mod findings;
mod go;
mod host;
mod hosts;
mod overview;
mod shared;

use crate::console::Console;
use axum::Router;

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .merge(overview::routes())
        .merge(findings::routes())
        .merge(clusters::routes())
        .merge(cluster::routes())
        .merge(hosts::routes())
        .merge(host::routes())
        .merge(backups::routes())
        .merge(events::routes())
        .merge(access::routes())
        .merge(go::routes())
}
