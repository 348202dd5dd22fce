//! `/v1/clusters/{cluster}/move`: a member is replaced by a new one on another node.

use super::{Look, accepted};
use crate::app::App;
use crate::extract::{Asked, Body, Params, find_cluster, find_member, find_node};
use crate::problem::Problem;
use crate::routing::route;
use crate::schema::{IntoParams, ToSchema};
use axum::extract::State;
use axum::response::Response;
use serde::{Deserialize, Serialize};

/// The member to move and its destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveBody {
    /// The member, by name or id. It must not be the leader.
    pub member: String,
    /// The node for the new member, by name or id; the best node for the cluster if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// Replaces a member with a new one on another node.
///
/// The old member leaves, and its volume is removed, only after the new one has been copied and is ready. The returned
/// operation ends when the old member has left.
#[route(post, path = "/v1/clusters/{cluster}/move", tag = "members", operation_id = "moveMember",
    params(("cluster" = String, Path, description = "Name or id")),
    request_body = MoveBody, responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation"))),
))]
async fn begin(State(app): State<App>, Asked(asked): Asked, Body(body): Body<MoveBody>) -> Result<Response, Problem> {
    let look = Look::take(&*app).await;
    let cluster = find_cluster(&look.record, &asked)?;
    let member = find_member(cluster, &body.member)?.id;
    let to = match &body.to {
        Some(to) => Some(find_node(&look.record, to)?.id),
        None => None,
    };
    let begun = app.move_member(cluster.id, member, to).await?;
    Ok(super::room_warnings::accepted(&*app, begun, Vec::new()))
}

/// What to take back.
#[derive(Clone, Debug, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CancelParams {
    /// Cancel only if this member (name or id) is the one being moved.
    pub member: Option<String>,
}

/// Cancels a move: the new member is removed and the old one stays. Refused once the old member has left.
#[route(delete, path = "/v1/clusters/{cluster}/move", tag = "members", operation_id = "cancelMove",
    params(("cluster" = String, Path, description = "Name or id"), CancelParams), responses(
    (status = 202, body = crate::view::AcceptedView, headers(("location" = String, description = "The operation that has ended"))),
))]
async fn cancel(
    State(app): State<App>,
    Asked(asked): Asked,
    Params(params): Params<CancelParams>,
) -> Result<Response, Problem> {
    let (cluster, member) = {
        let record = app.record();
        let cluster = find_cluster(&record, &asked)?;
        let member = params.member.as_deref().map(|member| find_member(cluster, member)).transpose()?;
        (cluster.id, member.map(|member| member.id))
    };
    Ok(accepted(app.cancel_move(cluster, member).await?))
}
