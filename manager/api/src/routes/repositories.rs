//! `/v1/repositories`: the places that hold backups and WAL.

use crate::app::App;
use crate::backend::Rejected;
use crate::backups::AddRepository;
use crate::extract::{Asked, Body};
use crate::problem::{Code, Problem};
use crate::view::{ReachView, RepositoryView};
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::backups::{Credentials, Location};
use pgstead_types::spec::check_name;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(crate) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::new().routes(routes!(list, add)).routes(routes!(show, remove)).routes(routes!(check))
}

/// All repositories.
#[utoipa::path(get, path = "/v1/repositories", tag = "backups", operation_id = "listRepositories", responses(
    (status = 200, body = Vec<RepositoryView>),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list(State(app): State<App>) -> Json<Vec<RepositoryView>> {
    let record = app.record();
    Json(record.repositories.values().map(|held| RepositoryView::new(&record, held)).collect())
}

/// Adds a repository, and creates it if none exists at the URL.
///
/// Adding the same repository again under the same name updates its URL and credentials.
#[utoipa::path(post, path = "/v1/repositories", tag = "backups", operation_id = "addRepository",
    request_body = AddRepository, responses(
    (status = 204, description = "Added"),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn add(State(app): State<App>, Body(body): Body<AddRepository>) -> Result<StatusCode, Problem> {
    let invalid = |why: &str| Problem::new(Code::Invalid, why);
    check_name("repository name", &body.name).map_err(Rejected::from)?;
    if body.name == "none" {
        return Err(invalid("`--repository none` means no repository; choose another name"));
    }
    let credentials = body.access_key_id.zip(body.secret_access_key);
    let credentials =
        credentials.map(|(access_key_id, secret_access_key)| Credentials { access_key_id, secret_access_key });
    let location = Location {
        url: body.url,
        endpoint: body.endpoint,
        region: body.region,
        credentials,
        append_only: body.append_only,
    };
    location.place().map_err(invalid)?;
    let key =
        Some(body.recovery_key.expose()).filter(|key| *key != "none").map(str::parse).transpose().map_err(invalid)?;
    app.backups()?.add_repository(body.name, location, key).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// One repository, with the clusters that it holds.
#[utoipa::path(get, path = "/v1/repositories/{repository}", tag = "backups", operation_id = "getRepository",
    params(("repository" = String, Path, description = "Name")), responses(
    (status = 200, body = RepositoryView),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn show(State(app): State<App>, Asked(name): Asked) -> Result<Json<RepositoryView>, Problem> {
    let record = app.record();
    let view = RepositoryView::new(&record, record.repository(&name).map_err(Rejected::from)?);
    let holds = Some(app.backups()?.clusters_in(&name).await?);
    Ok(Json(RepositoryView { holds, clusters: Some(app.backups()?.held_clusters(&name).await?), ..view }))
}

/// Forgets a repository that no cluster uses. Its files stay, and only its recovery key opens them again.
#[utoipa::path(delete, path = "/v1/repositories/{repository}", tag = "backups", operation_id = "removeRepository",
    params(("repository" = String, Path, description = "Name")), responses(
    (status = 204, description = "Removed"),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn remove(State(app): State<App>, Asked(name): Asked) -> Result<StatusCode, Problem> {
    app.backups()?.remove_repository(name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Checks that every node can write, read, list and delete a small object.
#[utoipa::path(post, path = "/v1/repositories/{repository}/check", tag = "backups", operation_id = "checkRepository",
    params(("repository" = String, Path, description = "Name")), responses(
    (status = 200, body = Vec<ReachView>),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn check(State(app): State<App>, Asked(name): Asked) -> Result<Json<Vec<ReachView>>, Problem> {
    Ok(Json(app.backups()?.check_repository(&name).await?))
}
