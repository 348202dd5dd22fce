//! `/v1/clusters/{cluster}/backups/check-removal` and `remove`: deleting backups before retention would.

use crate::app::App;
use crate::audit::context::job_id;
use crate::extract::{Asked, Body};
use crate::problem::Problem;
use crate::routing::route;
use crate::stores::{PlanRemoval, RemoveBackups};
use crate::view::{JobView, RemovalView};
use axum::Json;
use axum::extract::State;
use pgstead_types::BackupId;

/// Says what a removal or another retention policy would delete, for each repository. It changes nothing.
#[route(post, path = "/v1/clusters/{cluster}/backups/check-removal", tag = "backups", operation_id = "checkBackupRemoval",
    params(("cluster" = String, Path, description = "Name or id, even of a deleted cluster")), request_body = PlanRemoval, responses(
    (status = 200, body = Vec<RemovalView>),
))]
async fn check(
    State(app): State<App>,
    Asked(asked): Asked,
    Body(body): Body<PlanRemoval>,
) -> Result<Json<Vec<RemovalView>>, Problem> {
    Ok(Json(app.backups()?.plan_removal(&asked, body).await?))
}

/// Deletes backups permanently, even from a full store. Responds within seconds with the progress or the result.
#[route(post, path = "/v1/clusters/{cluster}/backups/remove", tag = "backups", operation_id = "removeBackups",
    params(("cluster" = String, Path, description = "Name or id, even of a deleted cluster")), request_body = RemoveBackups, responses(
    (status = 200, body = JobView),
))]
async fn remove(
    State(app): State<App>,
    Asked(asked): Asked,
    Body(body): Body<RemoveBackups>,
) -> Result<Json<JobView>, Problem> {
    let id = body.id.unwrap_or_else(|| BackupId::from_uuid(job_id()));
    Ok(Json(app.backups()?.remove_backups(asked, id, body).await?))
}
