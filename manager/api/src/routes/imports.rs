//! `/v1/imports` and `/v1/clusters/{cluster}/promotion`: copies a foreign Postgres, and makes a standby cluster an ordinary one.

use super::accepted;
use crate::app::App;
use crate::backend::Accepted;
use crate::extract::{Asked, Body, find_cluster};
use crate::imports::{ImportBody, ImportView, PromoteBody};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::spec_limits::check_spec_size;
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use pgstead_types::record::SourceChange;

pub(super) fn validate(body: &ImportBody) -> Result<(), Problem> {
    let invalid = |why: String| Problem::new(Code::Invalid, why);
    check_spec_size(&body.spec).map_err(invalid)?;
    body.spec.check().map_err(|error| invalid(error.to_string()))?;
    body.spec.backups.check_new().map_err(|why| Problem::new(Code::Invalid, why))?;
    body.source.check().map_err(|error| invalid(error.to_string()))
}

/// Lists the obstacles to an import, and changes nothing.
#[route(post, path = "/v1/check-import", tag = "clusters", operation_id = "checkImport", request_body = ImportBody, responses(
    (status = 200, body = ImportView),
))]
async fn check(State(app): State<App>, Body(body): Body<ImportBody>) -> Result<Json<ImportView>, Problem> {
    validate(&body)?;
    Ok(Json(app.imports().check_import(&body).await?))
}

/// Creates a standby cluster that copies and follows a Postgres server.
///
/// pgstead creates its roles and one replication slot on the source. If the cluster already follows that server, the
/// request only replaces the address and adds to the allowed superusers.
#[route(post, path = "/v1/imports", tag = "clusters", operation_id = "importCluster", request_body = ImportBody, responses(
    (status = 200, body = ImportView),
))]
async fn begin(State(app): State<App>, Body(body): Body<ImportBody>) -> Result<Json<ImportView>, Problem> {
    validate(&body)?;
    Ok(Json(app.imports().import(&body).await?))
}

/// Stops watching the former source of a promoted or deleted cluster, and forgets its password.
#[route(delete, path = "/v1/imports/{import}", tag = "clusters", operation_id = "finishImport",
    params(("import" = String, Path, description = "The name of the imported cluster")), responses(
    (status = 204, description = "The source is forgotten"),
))]
async fn finish(State(app): State<App>, Asked(name): Asked) -> Result<StatusCode, Problem> {
    // A deleted cluster's import is older than that of a new cluster with its name, and so comes first.
    let found = app.record().imports.iter().find(|(_, import)| import.name == name).map(|(id, _)| *id);
    let id = found.ok_or_else(|| Problem::not_found("import", &name))?;
    app.imports().change_source(id, SourceChange::ForgetImport).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Promotes a standby cluster as soon as its source has stopped.
///
/// Stop a foreign source after this request, and within 15 minutes. The operation ends when the cluster takes writes.
#[route(post, path = "/v1/clusters/{cluster}/promotion", tag = "clusters", operation_id = "promoteCluster",
    params(("cluster" = String, Path, description = "Name or id")), request_body = PromoteBody, responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn promote(
    State(app): State<App>,
    Asked(asked): Asked,
    Body(body): Body<PromoteBody>,
) -> Result<Response, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    let (operation, warnings) = app.imports().promote(cluster, body).await?;
    Ok(super::room_warnings::accepted(&*app, Accepted { operation, cluster }, warnings))
}

/// Cancels a promotion that still waits for its source. The cluster goes on following.
#[route(delete, path = "/v1/clusters/{cluster}/promotion", tag = "clusters", operation_id = "cancelPromotion",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn cancel(State(app): State<App>, Asked(asked): Asked) -> Result<Response, Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, &asked)?.id;
    let none = || {
        Problem::new(Code::Conflict, "no promotion is pending; `pgstead cluster show` says whether the cluster follows")
    };
    let operation = record.promotions.get(&cluster).ok_or_else(none)?.operation;
    let failure = Some(pgstead_types::record::CANCELLED.to_string());
    app.imports().change_source(cluster, SourceChange::EndPromotion { operation, failure }).await?;
    Ok(accepted(Accepted { operation, cluster }))
}
