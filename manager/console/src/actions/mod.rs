//! The forms that change something. `form` is the mechanism that all of them share, and each action has a file.

mod backup;
mod by_hand;
mod cancel;
mod drain;
mod fields;
mod form;
mod leader;
mod new_cluster;
mod new_token;
mod objects;
mod operation;
mod pause;
mod proposal;
mod restore;
mod setting;
mod undo;

use crate::console::Console;
use axum::Router;
use axum::routing::get;

pub(crate) fn routes() -> Router<Console> {
    Router::new()
        .route("/ui/clusters/{cluster}/switchover", form::route::<leader::Switchover>())
        .route("/ui/clusters/{cluster}/restart", form::route::<leader::Restart>())
        .route("/ui/clusters/{cluster}/member", form::route::<by_hand::Member>())
        .route("/ui/hosts/{node}/maintain", form::route::<by_hand::Maintain>())
        .route("/ui/clusters/{cluster}/backup", form::route::<backup::Backup>())
        .route("/ui/clusters/{cluster}/backup/{backup}", get(backup::progress))
        .route("/ui/clusters/{cluster}/drill", form::route::<restore::Drill>())
        .route("/ui/clusters/{cluster}/restore", form::route::<restore::Restore>())
        .route("/ui/clusters/{cluster}/undo", get(undo::page).post(undo::submit))
        .route("/ui/clusters/{cluster}/cancel", form::route::<cancel::Cancel>())
        .route("/ui/clusters/{cluster}/pause", form::route::<pause::Pause>())
        .route("/ui/clusters/{cluster}/resume", form::route::<pause::Resume>())
        .route("/ui/pause", form::route::<pause::Pause>())
        .route("/ui/resume", form::route::<pause::Resume>())
        .route("/ui/clusters/{cluster}/setting", form::route::<setting::Setting>())
        .route("/ui/clusters/{cluster}/new-database", form::route::<objects::NewDatabase>())
        .route("/ui/clusters/{cluster}/new-role", form::route::<objects::NewRole>())
        .route("/ui/clusters/_new", form::route::<new_cluster::NewCluster>())
        .route("/ui/access/new-token", form::route::<new_token::NewToken>())
        .route("/ui/hosts/{node}/drain", form::route::<drain::Drain>())
        .route("/ui/hosts/{node}/draining", get(drain::progress))
        .route("/ui/operations/{operation}", get(operation::page))
}
