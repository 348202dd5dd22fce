//! The forms that change something. `form` is the mechanism that all of them share, and each action has a file.

mod backup;
mod cancel;
mod drain;
mod fields;
mod form;
mod leader;
mod operation;
mod proposal;
mod restore;

use crate::console::Console;
use axum::Router;
use axum::routing::get;

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route("/ui/clusters/{cluster}/switchover", form::route::<leader::Switchover>())
        .route("/ui/clusters/{cluster}/restart", form::route::<leader::Restart>())
        .route("/ui/clusters/{cluster}/backup", form::route::<backup::Backup>())
        .route("/ui/clusters/{cluster}/backup/{backup}", get(backup::progress))
        .route("/ui/clusters/{cluster}/drill", form::route::<restore::Drill>())
        .route("/ui/clusters/{cluster}/restore", form::route::<restore::Restore>())
        .route("/ui/clusters/{cluster}/cancel", form::route::<cancel::Cancel>())
        .route("/ui/hosts/{node}/drain", form::route::<drain::Drain>())
        .route("/ui/hosts/{node}/draining", get(drain::progress))
        .route("/ui/operations/{operation}", get(operation::page))
}
