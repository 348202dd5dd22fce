//! Which routes the controller answers, and which every node answers itself.

use crate::routes;
use crate::routing::Route;

/// Routes that the controller answers: writes, and reads with observations in them.
pub(crate) fn controller_routes() -> Vec<Route> {
    [
        routes::status::routes(),
        routes::nodes::routes(),
        routes::keepers::routes(),
        routes::edges::routes(),
        routes::lock_outs::routes(),
        routes::addresses::routes(),
        routes::tokens::routes(),
        routes::access_tokens::routes(),
        routes::webhooks::routes(),
        routes::images::routes(),
        routes::imports::routes(),
        routes::clusters::routes(),
        routes::apply::routes(),
        routes::autoscale::routes(),
        routes::clients::routes(),
        routes::dns::routes(),
        routes::sessions::routes(),
        routes::ports::routes(),
        routes::shared_port::routes(),
        routes::certificates::routes(),
        routes::maintenance::routes(),
        routes::members::routes(),
        routes::mesh::routes(),
        routes::minor_upgrade::routes(),
        routes::moves::routes(),
        routes::rollback::routes(),
        routes::sleep::routes(),
        routes::upgrades::routes(),
        routes::undo::routes(),
        routes::objects::routes(),
        routes::placement::routes(),
        routes::top::routes(),
        routes::projects::routes(),
        routes::queries::routes(),
        routes::volumes::routes(),
        routes::snapshots::routes(),
        routes::followers::routes(),
        routes::handover::routes(),
        routes::replays::routes(),
        routes::repositories::routes(),
        routes::backups::routes(),
        routes::removals::routes(),
    ]
    .concat()
}

/// Routes that every node answers from its copy of the record.
pub(crate) fn local_routes() -> Vec<Route> {
    [
        routes::access_tokens::local_routes(),
        routes::connection::routes(),
        routes::history::routes(),
        routes::lines::routes(),
        routes::verifications::routes(),
        routes::logical_imports::routes(),
        routes::links::routes(),
        routes::operations::routes(),
        routes::queries::local_routes(),
        routes::events::routes(),
        routes::event_stream::routes(),
    ]
    .concat()
}
