//! `/v1/repositories`: the places that hold backups and WAL.

use crate::app::App;
use crate::backend::Rejected;
use crate::backups::AddRepository;
use crate::caller::Caller;
use crate::extract::{Asked, Body, OptionalBody};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::stores::{RepairRepository, UpdateRepository, credentials};
use crate::view::{PreviewView, ReachView, RepairView, RepositoryView};
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::backups::Location;
use pgstead_types::spec::check_name;

/// All repositories.
#[route(get, path = "/v1/repositories", tag = "backups", operation_id = "listRepositories", responses(
    (status = 200, body = Vec<RepositoryView>),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list(State(app): State<App>, caller: Caller) -> Json<Vec<RepositoryView>> {
    let record = app.record();
    let views = record.repositories.values().map(|held| {
        let mut view = RepositoryView::new(&record, held);
        view.used_by.retain(|cluster| caller.sees(cluster.id));
        view
    });
    Json(views.filter(|view| caller.sees_all() || !view.used_by.is_empty()).collect())
}

/// Adds a repository, and creates it if none exists at the URL.
///
/// Adding the same repository again under the same name replaces its URL, credentials and options.
#[route(post, path = "/v1/repositories", tag = "backups", operation_id = "addRepository",
    request_body = AddRepository, responses(
    (status = 204, description = "Added"),
))]
async fn add(State(app): State<App>, Body(body): Body<AddRepository>) -> Result<StatusCode, Problem> {
    let location = checked_location(&body)?;
    let key =
        Some(body.recovery_key.expose()).filter(|key| *key != "none").map(str::parse).transpose().map_err(invalid)?;
    app.backups()?.add_repository(body.name, location, key).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn invalid(why: &str) -> Problem {
    Problem::new(Code::Invalid, why)
}

fn checked_location(body: &AddRepository) -> Result<Location, Problem> {
    check_name("repository name", &body.name).map_err(Rejected::from)?;
    if body.name == "none" {
        return Err(invalid("`--repository none` means no repository; choose another name"));
    }
    let body = body.clone();
    let location = Location {
        url: body.url,
        endpoint: body.endpoint,
        region: body.region,
        credentials: credentials(body.access_key_id, body.secret_access_key, body.session_token).map_err(invalid)?,
        append_only: body.append_only,
        host_credentials_file: body.host_credentials_file,
        virtual_hosted: body.virtual_hosted,
        ca_pem: body.ca_pem,
        literal_prefix: false,
    };
    location.place().map_err(invalid)?;
    Ok(location)
}

/// Says whether adding this repository would create a new one or open an existing one.
///
/// It writes nothing, and does not use `recovery_key`.
#[route(post, path = "/v1/repository-previews", tag = "backups", operation_id = "previewRepository",
    request_body = AddRepository, responses(
    (status = 200, body = PreviewView),
))]
async fn preview(State(app): State<App>, Body(body): Body<AddRepository>) -> Result<Json<PreviewView>, Problem> {
    let location = checked_location(&body)?;
    Ok(Json(app.backups()?.preview_repository(&body.name, location).await?))
}

/// Changes the access key, the certificates or the append-only mark. It needs no recovery key.
///
/// Every reachable node tries the change first, with a write if a cluster backs up to the repository.
#[route(patch, path = "/v1/repositories/{repository}", tag = "backups", operation_id = "updateRepository",
    params(("repository" = String, Path, description = "Name")), request_body = UpdateRepository, responses(
    (status = 204, description = "Changed"),
))]
async fn update(
    State(app): State<App>,
    Asked(name): Asked,
    Body(change): Body<UpdateRepository>,
) -> Result<StatusCode, Problem> {
    app.backups()?.update_repository(&name, change).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Writes the objects `FORMAT` and `FORMAT.copy` again if they are missing or damaged. They hold the key of all backups.
#[route(post, path = "/v1/repositories/{repository}/repair", tag = "backups", operation_id = "repairRepository",
    params(("repository" = String, Path, description = "Name")), request_body = Option<RepairRepository>, responses(
    (status = 200, body = RepairView),
))]
async fn repair(
    State(app): State<App>,
    Asked(name): Asked,
    OptionalBody(body): OptionalBody<RepairRepository>,
) -> Result<Json<RepairView>, Problem> {
    let key = body.recovery_key.map(|key| key.expose().parse()).transpose().map_err(invalid)?;
    Ok(Json(app.backups()?.repair_repository(&name, key).await?))
}

/// One repository, with the clusters that it holds.
#[route(get, path = "/v1/repositories/{repository}", tag = "backups", operation_id = "getRepository",
    params(("repository" = String, Path, description = "Name")), responses(
    (status = 200, body = RepositoryView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn show(State(app): State<App>, Asked(name): Asked) -> Result<Json<RepositoryView>, Problem> {
    let record = app.record();
    let view = RepositoryView::new(&record, record.repository(&name).map_err(Rejected::from)?);
    let holds = Some(app.backups()?.clusters_in(&name).await?);
    Ok(Json(RepositoryView { holds, clusters: Some(app.backups()?.held_clusters(&name).await?), ..view }))
}

/// Forgets a repository that no cluster uses. Its files stay, and only its recovery key opens them again.
#[route(delete, path = "/v1/repositories/{repository}", tag = "backups", operation_id = "removeRepository",
    params(("repository" = String, Path, description = "Name")), responses(
    (status = 204, description = "Removed"),
))]
async fn remove(State(app): State<App>, Asked(name): Asked) -> Result<StatusCode, Problem> {
    app.backups()?.remove_repository(name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Checks that every node can write, read, list and delete a small object, and that the key object is intact.
#[route(post, path = "/v1/repositories/{repository}/check", tag = "backups", operation_id = "checkRepository",
    params(("repository" = String, Path, description = "Name")), responses(
    (status = 200, body = Vec<ReachView>),
))]
async fn check(State(app): State<App>, Asked(name): Asked) -> Result<Json<Vec<ReachView>>, Problem> {
    Ok(Json(app.backups()?.check_repository(&name).await?))
}
