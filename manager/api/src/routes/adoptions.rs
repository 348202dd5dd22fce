//! `/v1/adoptions`: the record's part of taking over foreign servers in place. No route moves a file; `pgstead cluster adopt` does, on
//! each host.

use super::imports::validate;
use crate::app::App;
use crate::extract::{Asked, Body, find_cluster};
use crate::imports::{AdoptionBody, GivenBackView, ImportView};
use crate::problem::Problem;
use crate::routing::route;
use axum::Json;
use axum::extract::State;

/// Lists the obstacles to adopting one node's server, and changes nothing.
#[route(post, path = "/v1/check-adoption", tag = "clusters", operation_id = "checkAdoption", request_body = AdoptionBody, responses(
    (status = 200, body = ImportView),
))]
async fn check(State(app): State<App>, Body(body): Body<AdoptionBody>) -> Result<Json<ImportView>, Problem> {
    validate(&body.as_import())?;
    Ok(Json(app.imports().check_adoption(&body).await?))
}

/// Gives an imported cluster a member on one node. The first request begins the import.
///
/// The member copies its data, unless `pgstead cluster adopt` has announced a data directory on that node.
#[route(post, path = "/v1/adoptions", tag = "clusters", operation_id = "adoptServer", request_body = AdoptionBody, responses(
    (status = 204, description = "The node has a member"),
))]
async fn add(State(app): State<App>, Body(body): Body<AdoptionBody>) -> Result<http::StatusCode, Problem> {
    validate(&body.as_import())?;
    app.imports().adopt(&body).await?;
    Ok(http::StatusCode::NO_CONTENT)
}

/// Stops a cluster for good, so that its data directories can go back to their former servers.
///
/// A cluster that takes writes is sealed first. It is then deleted, and its data is kept for 7 days.
#[route(post, path = "/v1/clusters/{cluster}/give-back", tag = "clusters", operation_id = "giveClusterBack",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = GivenBackView),
))]
async fn give_back(State(app): State<App>, Asked(asked): Asked) -> Result<Json<GivenBackView>, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    Ok(Json(app.imports().give_back(cluster).await?))
}
