//! Which routes the controller answers, and which every node answers itself.

use crate::app::App;
use crate::routes;
use utoipa_axum::router::OpenApiRouter;

/// Routes that the controller answers: writes, and reads with observations in them.
pub(crate) fn controller_routes() -> OpenApiRouter<App> {
    OpenApiRouter::new()
        .merge(routes::status::routes())
        .merge(routes::nodes::routes())
        .merge(routes::keepers::routes())
        .merge(routes::edges::routes())
        .merge(routes::lock_outs::routes())
        .merge(routes::addresses::routes())
        .merge(routes::tokens::routes())
        .merge(routes::access_tokens::routes())
        .merge(routes::webhooks::routes())
        .merge(routes::images::routes())
        .merge(routes::imports::routes())
        .merge(routes::clusters::routes())
        .merge(routes::apply::routes())
        .merge(routes::autoscale::routes())
        .merge(routes::clients::routes())
        .merge(routes::dns::routes())
        .merge(routes::sessions::routes())
        .merge(routes::ports::routes())
        .merge(routes::shared_port::routes())
        .merge(routes::certificates::routes())
        .merge(routes::maintenance::routes())
        .merge(routes::members::routes())
        .merge(routes::mesh::routes())
        .merge(routes::minor_upgrade::routes())
        .merge(routes::moves::routes())
        .merge(routes::rollback::routes())
        .merge(routes::sleep::routes())
        .merge(routes::upgrades::routes())
        .merge(routes::objects::routes())
        .merge(routes::placement::routes())
        .merge(routes::top::routes())
        .merge(routes::projects::routes())
        .merge(routes::queries::routes())
        .merge(routes::volumes::routes())
        .merge(routes::snapshots::routes())
        .merge(routes::followers::routes())
        .merge(routes::handover::routes())
        .merge(routes::replays::routes())
        .merge(routes::repositories::routes())
        .merge(routes::backups::routes())
        .merge(routes::removals::routes())
}

/// Routes that every node answers from its copy of the record.
pub(crate) fn local_routes() -> OpenApiRouter<App> {
    OpenApiRouter::new()
        .merge(routes::access_tokens::local_routes())
        .merge(routes::connection::routes())
        .merge(routes::history::routes())
        .merge(routes::lines::routes())
        .merge(routes::verifications::routes())
        .merge(routes::logical_imports::routes())
        .merge(routes::links::routes())
        .merge(routes::operations::routes())
        .merge(routes::queries::local_routes())
        .merge(routes::events::routes())
        .merge(routes::event_stream::routes())
}
