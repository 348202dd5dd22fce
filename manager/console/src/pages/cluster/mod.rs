//! One cluster: its summary and its tabs. `shell` draws the heading and the tabs around each of them.

mod backups;
mod charts;
mod connect;
mod databases;
mod events;
mod leader_change;
mod lock_waits;
mod logs;
mod losses;
mod members;
mod moving;
mod queries;
mod settings;
mod shell;
mod steps;
mod summary;
mod verdict;
mod why;

use crate::console::Console;
use axum::Router;
use axum::routing::get;

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route("/ui/clusters/{cluster}", get(summary::page))
        .route("/ui/clusters/{cluster}/queries", get(queries::page))
        .route("/ui/clusters/{cluster}/why", get(why::page))
        .route("/ui/clusters/{cluster}/charts", get(charts::page))
        .route("/ui/clusters/{cluster}/backups", get(backups::page))
        .route("/ui/clusters/{cluster}/logs", get(logs::page))
        .route("/ui/clusters/{cluster}/databases", get(databases::page))
        .route("/ui/clusters/{cluster}/settings", get(settings::page))
        .route("/ui/clusters/{cluster}/events", get(events::page))
        .route("/ui/clusters/{cluster}/connect", get(connect::page).post(connect::reveal))
}
