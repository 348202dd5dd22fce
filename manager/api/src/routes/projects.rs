//! `/v1/projects`: sets of clusters with quotas. A cluster joins one by the key `project` of its spec.

use crate::app::App;
use crate::backend::Rejected;
use crate::caller::Caller;
use crate::extract::{Asked, Body};
use crate::problem::Problem;
use crate::routing::route;
use crate::view::{NewProject, ProjectView};
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::projects::{ProjectChange, Quotas};
use pgstead_types::spec::check_name;

/// The projects in the token's scope, by name. A token for one cluster sees none.
#[route(get, path = "/v1/projects", tag = "projects", operation_id = "listProjects", responses(
    (status = 200, body = Vec<ProjectView>),
))]
async fn list(State(app): State<App>, caller: Caller) -> Json<Vec<ProjectView>> {
    let record = app.record();
    let names = record.project_names().into_iter().filter(|name| caller.sees_project(name));
    Json(names.filter_map(|name| ProjectView::new(&record, name)).collect())
}

/// Creates a project.
#[route(post, path = "/v1/projects", tag = "projects", operation_id = "createProject",
    request_body = NewProject, responses(
    (status = 201, body = ProjectView),
))]
async fn create(
    State(app): State<App>,
    Body(NewProject { name, quotas }): Body<NewProject>,
) -> Result<(StatusCode, Json<ProjectView>), Problem> {
    check_name("project name", &name).map_err(Rejected::from)?;
    app.access().change_project(ProjectChange::Create { name: name.clone(), quotas }).await?;
    Ok((StatusCode::CREATED, view_of(&app, &name)?))
}

/// One project, with its quotas and each cluster's part of them.
#[route(get, path = "/v1/projects/{project}", tag = "projects", operation_id = "getProject",
    params(("project" = String, Path, description = "Name")), responses(
    (status = 200, body = ProjectView),
))]
async fn show(State(app): State<App>, caller: Caller, Asked(name): Asked) -> Result<Json<ProjectView>, Problem> {
    match caller.sees_project(&name) {
        true => view_of(&app, &name),
        false => Err(Problem::not_found("project", &name)),
    }
}

/// Replaces all quotas of a project, and creates the project if it does not exist.
///
/// A quota may be lower than the usage. The clusters keep running, and only their growth is refused. A request that changes nothing
/// records nothing.
#[route(put, path = "/v1/projects/{project}", tag = "projects", operation_id = "putProject",
    params(("project" = String, Path, description = "Name")), request_body = crate::schema::QuotasSchema, responses(
    (status = 200, body = ProjectView),
))]
async fn put(
    State(app): State<App>,
    Asked(name): Asked,
    Body(quotas): Body<Quotas>,
) -> Result<Json<ProjectView>, Problem> {
    check_name("project name", &name).map_err(Rejected::from)?;
    let held = app.record().quotas_of(&name);
    match held {
        Some(held) if held == quotas => {}
        Some(_) => app.access().change_project(ProjectChange::SetQuotas { name: name.clone(), quotas }).await?,
        None => app.access().change_project(ProjectChange::Create { name: name.clone(), quotas }).await?,
    }
    view_of(&app, &name)
}

/// Deletes a project that has no clusters, and revokes its tokens.
#[route(delete, path = "/v1/projects/{project}", tag = "projects", operation_id = "deleteProject",
    params(("project" = String, Path, description = "Name")), responses(
    (status = 204, description = "Deleted"),
))]
async fn delete(State(app): State<App>, Asked(name): Asked) -> Result<StatusCode, Problem> {
    app.record().quotas_of(&name).ok_or_else(|| Problem::not_found("project", &name))?;
    app.access().change_project(ProjectChange::Delete { name }).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn view_of(app: &App, name: &str) -> Result<Json<ProjectView>, Problem> {
    ProjectView::new(&app.record(), name).map(Json).ok_or_else(|| Problem::not_found("project", name))
}
