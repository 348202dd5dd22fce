//! What a change of a cluster's spec would do, and restarts that wait for the maintenance window.

use super::accepted;
use super::spec_checks::{self, UpdateCheckView};
use crate::app::App;
use crate::caller::Caller;
use crate::extract::{Asked, Body, find_cluster};
use crate::fixed_fields::read_change;
use crate::problem::Problem;
use crate::routing::route;
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use pgstead_types::record::{ClusterChange, SETTINGS_CHANGE};
use serde_json::{Map, Value};

/// Shows what a change of the spec would do, or why it would be refused, and changes nothing.
#[route(post, path = "/v1/clusters/{cluster}/check-update", tag = "clusters", operation_id = "checkUpdate",
    params(("cluster" = String, Path, description = "Name or id")), request_body = crate::spec_change::SpecChange, responses(
    (status = 200, body = UpdateCheckView),
))]
async fn check_update(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    Body(body): Body<Map<String, Value>>,
) -> Result<Json<UpdateCheckView>, Problem> {
    let held = find_cluster(&app.record(), &asked)?.clone();
    let change = read_change(body, &held.spec)?;
    let spec = change.apply_to(held.spec.clone());
    if !spec_checks::check(&caller, Some(&held), &spec)? {
        return Ok(Json(UpdateCheckView::default()));
    }
    let at_start = app.check_update(held.id, &spec, change.consent()).await?;
    spec_checks::effects(&app, &held, &spec, &at_start).await.map(Json)
}

/// Restarts every member in the next maintenance window, standbys first, one at a time.
///
/// The operation ends when all members have restarted.
#[route(post, path = "/v1/clusters/{cluster}/restart/planned", tag = "clusters", operation_id = "planRestart",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn plan_restart(State(app): State<App>, Asked(asked): Asked) -> Result<Response, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    app.require_format(SETTINGS_CHANGE, "a restart in the maintenance window").await?;
    Ok(accepted(
        app.change_cluster(cluster, None, Box::new(|operation| ClusterChange::PlanRestart { operation })).await?,
    ))
}

/// Cancels the running restart, or else the one that is waiting for the maintenance window.
///
/// A member that is being restarted still starts again. Refused while the leader is stopping.
#[route(delete, path = "/v1/clusters/{cluster}/restart/planned", tag = "clusters", operation_id = "cancelRestart",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn cancel_restart(State(app): State<App>, Asked(asked): Asked) -> Result<Response, Problem> {
    super::shared::cancelled(&*app, &asked, pgstead_types::record::Cancellable::Restart, None).await
}
