//! `/v1/logical-imports`, and the cutovers of an import's link in both directions.

use super::links::{change, find_link};
use crate::app::App;
use crate::backend::Rejected;
use crate::extract::{Asked, Body, OptionalBody};
use crate::links::{LinkSourceBody, LinkView, LogicalImportBody, LogicalImportView, PromoteLink};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::spec_limits::check_spec_size;
use axum::Json;
use axum::extract::State;
use pgstead_types::links::{Link, LinkChange, LinkState, Purpose};
use pgstead_types::objects::{Kind, check_form};

fn invalid(why: impl ToString) -> Problem {
    Problem::new(Code::Invalid, why.to_string())
}

fn validate(body: &LogicalImportBody) -> Result<(), Problem> {
    check_spec_size(&body.spec).map_err(invalid)?;
    body.spec.check().map_err(invalid)?;
    body.spec.backups.check_new().map_err(invalid)?;
    body.also_databases.iter().try_for_each(|name| check_form(Kind::Database, name)).map_err(invalid)?;
    body.allow_superusers.iter().try_for_each(|name| check_form(Kind::Role, name)).map_err(invalid)?;
    body.source.check().map_err(invalid)
}

fn find_import(app: &App, asked: &str) -> Result<Link, Problem> {
    let link = Some(find_link(app, asked)?).filter(|link| link.purpose == Purpose::Import);
    link.ok_or_else(|| Rejected::Conflict { why: format!("link {asked} does not belong to an import") }.into())
}

/// Lists the obstacles to a logical import, and changes nothing.
#[route(post, path = "/v1/logical-imports/check", tag = "links", operation_id = "checkLogicalImport", request_body = LogicalImportBody, responses(
    (status = 200, body = LogicalImportView),
))]
async fn check(
    State(app): State<App>,
    Body(body): Body<LogicalImportBody>,
) -> Result<Json<LogicalImportView>, Problem> {
    validate(&body)?;
    Ok(Json(app.links().check_logical_import(&body).await?))
}

/// Creates a cluster, and a link of the same name that fills it. The cluster takes no clients until the link is promoted.
#[route(post, path = "/v1/logical-imports", tag = "links", operation_id = "importLogically", request_body = LogicalImportBody, responses(
    (status = 200, body = LogicalImportView),
))]
async fn begin(
    State(app): State<App>,
    Body(body): Body<LogicalImportBody>,
) -> Result<Json<LogicalImportView>, Problem> {
    validate(&body)?;
    Ok(Json(app.links().import_logically(&body).await?))
}

/// Replaces the hosts, the password or the certificates of an import's source.
#[route(post, path = "/v1/links/{link}/source", tag = "links", operation_id = "changeLinkSource",
    params(("link" = String, Path, description = "Name or id")), request_body = LinkSourceBody, responses(
    (status = 200, body = LinkView),
))]
async fn change_source(
    State(app): State<App>,
    Asked(asked): Asked,
    Body(body): Body<LinkSourceBody>,
) -> Result<Json<LinkView>, Problem> {
    body.source.check().map_err(invalid)?;
    change(&app, LinkChange::ChangeSource { id: find_import(&app, &asked)?.id, address: body.source }).await
}

/// Begins the cutover to the cluster. The link ends up `promoted`, or `following` with a `failure`.
#[route(post, path = "/v1/links/{link}/promote", tag = "links", operation_id = "promoteLink",
    params(("link" = String, Path, description = "Name or id")), request_body = Option<PromoteLink>, responses(
    (status = 200, body = LinkView),
))]
async fn promote(
    State(app): State<App>,
    Asked(asked): Asked,
    OptionalBody(body): OptionalBody<PromoteLink>,
) -> Result<Json<LinkView>, Problem> {
    let (id, way_back) = (find_import(&app, &asked)?.id, !body.no_way_back);
    change(
        &app,
        if body.accept_data_loss { LinkChange::ForcePromote { id } } else { LinkChange::Promote { id, way_back } },
    )
    .await
}

/// Begins the cutover back to the source. The link ends up `following`, or `promoted` with a `failure`.
#[route(post, path = "/v1/links/{link}/hand-back", tag = "links", operation_id = "handBackLink",
    params(("link" = String, Path, description = "Name or id")), responses(
    (status = 200, body = LinkView),
))]
async fn hand_back(State(app): State<App>, Asked(asked): Asked) -> Result<Json<LinkView>, Problem> {
    change(&app, LinkChange::HandBack { id: find_import(&app, &asked)?.id }).await
}

/// Abandons a running cutover, and lifts its fence.
#[route(post, path = "/v1/links/{link}/cancel", tag = "links", operation_id = "cancelCutover",
    params(("link" = String, Path, description = "Name or id")), responses(
    (status = 200, body = LinkView),
))]
async fn cancel(State(app): State<App>, Asked(asked): Asked) -> Result<Json<LinkView>, Problem> {
    let Link { id, revision, state, .. } = find_import(&app, &asked)?;
    if !matches!(state, LinkState::Preparing { .. } | LinkState::Fenced { .. }) {
        return Err(Rejected::Conflict {
            why: format!("link {asked} is {}, and has no cutover to cancel", state.as_str()),
        }
        .into());
    }
    change(&app, LinkChange::Fail { id, revision, why: "the cutover was cancelled".to_string() }).await
}
