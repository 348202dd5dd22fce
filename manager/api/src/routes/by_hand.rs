//! `/v1/clusters/{cluster}/members/{member}`: an operator restarts, stops, starts or rebuilds one member.

use super::{accepted_with, at_revision};
use crate::app::App;
use crate::backend::Rejected;
use crate::extract::{AskedBoth, IfMatch, Params, find_cluster, find_member};
use crate::problem::Problem;
use crate::routing::route;
use crate::schema::IntoParams;
use crate::view::ActionCheckView;
use axum::Json;
use axum::extract::State;
use axum::response::Response;
use pgstead_types::record::{ActionCheck, Cancellable, MemberAction, OPERATOR};
use pgstead_types::{MemberId, OperationId};
use serde::{Deserialize, Serialize};

const FEATURE: &str = "an operation on one member";

/// Restarts one member. A leader hands over first.
#[route(post, path = "/v1/clusters/{cluster}/members/{member}/restart", tag = "members", operation_id = "restartMember",
    params(("cluster" = String, Path, description = "Name or id"), ("member" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision")), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn restart(State(app): State<App>, asked: AskedBoth, IfMatch(revision): IfMatch) -> Result<Response, Problem> {
    begin(&app, &asked, MemberAction::Restart, revision).await
}

/// Stops one member until it is started again.
///
/// A leader hands over first. A stopped member is neither restarted nor replaced. The request is refused if commits would wait.
#[route(post, path = "/v1/clusters/{cluster}/members/{member}/stop", tag = "members", operation_id = "stopMember",
    params(("cluster" = String, Path, description = "Name or id"), ("member" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision")), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn stop(State(app): State<App>, asked: AskedBoth, IfMatch(revision): IfMatch) -> Result<Response, Problem> {
    begin(&app, &asked, MemberAction::Stop, revision).await
}

/// Starts a stopped member.
#[route(post, path = "/v1/clusters/{cluster}/members/{member}/start", tag = "members", operation_id = "startMember",
    params(("cluster" = String, Path, description = "Name or id"), ("member" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision")), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn start(State(app): State<App>, asked: AskedBoth, IfMatch(revision): IfMatch) -> Result<Response, Problem> {
    begin(&app, &asked, MemberAction::Start, revision).await
}

/// Deletes a member's volume with its snapshots, and copies the data into a new volume on the same node.
///
/// A leader hands over first. The volume is deleted only while other members are seen to have every commit.
#[route(post, path = "/v1/clusters/{cluster}/members/{member}/rebuild", tag = "members", operation_id = "rebuildMember",
    params(("cluster" = String, Path, description = "Name or id"), ("member" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision")), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn rebuild(State(app): State<App>, asked: AskedBoth, IfMatch(revision): IfMatch) -> Result<Response, Problem> {
    begin(&app, &asked, MemberAction::Rebuild, revision).await
}

/// Turns data checksums on for one member.
///
/// A leader hands over first. The member is down while all its pages are read and written. The request is refused if commits would wait.
#[route(post, path = "/v1/clusters/{cluster}/members/{member}/checksums", tag = "members", operation_id = "enableMemberChecksums",
    params(("cluster" = String, Path, description = "Name or id"), ("member" = String, Path, description = "Name or id"),
        ("if-match" = Option<String>, Header, description = "Only if the cluster is still at this revision")), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn checksums(State(app): State<App>, asked: AskedBoth, IfMatch(revision): IfMatch) -> Result<Response, Problem> {
    begin(&app, &asked, MemberAction::Checksums, revision).await
}

/// Cancels a member's operation. A rebuild that has deleted the volume still copies the data.
#[route(delete, path = "/v1/clusters/{cluster}/members/{member}/operation", tag = "members", operation_id = "cancelMemberOperation",
    params(("cluster" = String, Path, description = "Name or id"), ("member" = String, Path, description = "Name or id")), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation that has ended"))),
))]
async fn cancel(State(app): State<App>, AskedBoth(cluster, member): AskedBoth) -> Result<Response, Problem> {
    let member = find_member(find_cluster(&app.record(), &cluster)?, &member)?.id;
    super::shared::cancelled(&*app, &cluster, Cancellable::Member(member), None).await
}

/// The action to check.
#[derive(Clone, Debug, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CheckParams {
    /// `restart`, `stop`, `start`, `rebuild` or `checksums`. The default is `restart`.
    #[param(value_type = Option<String>, pattern = "^(restart|stop|start|rebuild|checksums)$")]
    pub action: Option<MemberAction>,
}

/// Says whether an action on one member would begin now, and what clients would notice. Changes nothing.
#[route(get, path = "/v1/clusters/{cluster}/members/{member}/check", tag = "members", operation_id = "checkMemberAction",
    params(("cluster" = String, Path, description = "Name or id"), ("member" = String, Path, description = "Name or id"), CheckParams), responses(
    (status = 200, body = ActionCheckView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn check(
    State(app): State<App>,
    asked: AskedBoth,
    Params(params): Params<CheckParams>,
) -> Result<Json<ActionCheckView>, Problem> {
    let ActionCheck { refused, warnings } =
        forecast(&app, &asked, params.action.unwrap_or(MemberAction::Restart)).await?.1;
    Ok(Json(ActionCheckView { refused, warnings }))
}

/// The record's refusal comes first, because it names the operation that is in the way.
async fn forecast(app: &App, asked: &AskedBoth, action: MemberAction) -> Result<(MemberId, ActionCheck), Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, &asked.0)?;
    let member = find_member(cluster, &asked.1)?.id;
    let change = cluster.by_hand(OperationId::from_uuid(uuid::Uuid::now_v7()), member, action);
    let check = match record.try_change(cluster, &change) {
        Err(refusal) => {
            ActionCheck { refused: Some(Problem::from(Rejected::from(refusal)).detail), warnings: Vec::new() }
        }
        Ok(()) if cluster.sleeps() => {
            ActionCheck { refused: None, warnings: vec!["the cluster sleeps, and is woken first".into()] }
        }
        Ok(()) => app.check_by_hand(cluster.id, member, action).await?,
    };
    Ok((member, check))
}

async fn begin(app: &App, asked: &AskedBoth, action: MemberAction, revision: Option<u64>) -> Result<Response, Problem> {
    find_member(at_revision(find_cluster(&app.record(), &asked.0)?, revision)?, &asked.1)?;
    app.require_format(OPERATOR, FEATURE).await?;
    let (member, ActionCheck { refused, warnings }) = forecast(app, asked, action).await?;
    if let Some(why) = refused {
        return Err(Rejected::Conflict { why }.into());
    }
    let cluster = find_cluster(&app.record(), &asked.0)?.clone();
    let begun = app
        .change_cluster(cluster.id, revision, Box::new(move |operation| cluster.by_hand(operation, member, action)))
        .await?;
    Ok(accepted_with(begun, warnings))
}
