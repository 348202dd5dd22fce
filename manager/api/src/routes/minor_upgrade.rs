//! `/v1/clusters/{cluster}/minor-upgrade`: moves a cluster to the installed minor version of Postgres, or back.

use super::accepted;
use crate::app::App;
use crate::extract::{Asked, Body, find_cluster};
use crate::minor_upgrade::{MinorUpgradeBody, MinorVersionView};
use crate::problem::{Code, Problem};
use crate::routing::route;
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use pgstead_types::spec::check_name;

/// Upgrades a cluster to the installed minor version of Postgres, or to that of an image.
///
/// A fork rehearses the version first. A rolling restart follows, and stops at the first member that does not start.
#[route(post, path = "/v1/clusters/{cluster}/minor-upgrade", tag = "clusters", operation_id = "upgradeMinorVersion",
    params(("cluster" = String, Path, description = "Name or id")), request_body = MinorUpgradeBody,
    responses(
        (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
            ))]
async fn begin(
    State(app): State<App>,
    Asked(asked): Asked,
    Body(body): Body<MinorUpgradeBody>,
) -> Result<Response, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    if let Some(image) = &body.image {
        check_name("image name", image).map_err(|error| Problem::new(Code::Invalid, error.to_string()))?;
    }
    Ok(accepted(app.upgrade_minor(cluster, body).await?))
}

/// Shows a cluster's pinned version and its last minor upgrade.
#[route(get, path = "/v1/clusters/{cluster}/minor-upgrade", tag = "clusters", operation_id = "getMinorUpgrade",
    params(("cluster" = String, Path, description = "Name or id")),
    responses(
        (status = 200, body = MinorVersionView),
            (status = "5XX", body = Problem, content_type = "application/problem+json"),
    ))]
async fn show(State(app): State<App>, Asked(asked): Asked) -> Result<Json<MinorVersionView>, Problem> {
    Ok(Json(MinorVersionView::of(find_cluster(&app.record(), &asked)?)))
}
