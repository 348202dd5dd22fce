//! `/v1/nodes`: the hosts.

use super::Look;
use crate::app::App;
use crate::audit::context::will_answer;
use crate::caller::Caller;
use crate::extract::{Asked, Body, Params, find_node, find_node_or_witness};
use crate::page::{Page, PageParams, cut};
use crate::problem::Problem;
use crate::routing::route;
use crate::schema::ToSchema;
use crate::view::{NodeServiceView, NodeView};
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::WallTime;
use pgstead_types::record::{Command, NodeRecord};
use serde::{Deserialize, Serialize};

/// All nodes, and the witness.
#[route(get, path = "/v1/nodes", tag = "nodes", operation_id = "listNodes", params(PageParams), responses(
    (status = 200, body = Page<NodeView>),
))]
async fn list(
    State(app): State<App>,
    caller: Caller,
    Params(page): Params<PageParams>,
) -> Result<Json<Page<NodeView>>, Problem> {
    let look = Look::take_for(&*app, &caller).await;
    let witness = look.record.witness_node();
    let mut all = Vec::from_iter(look.record.nodes.values().chain(witness.as_ref()).map(|node| (node.id, node)));
    all.sort_unstable_by_key(|(id, _)| *id);
    cut(&page, all.iter().copied(), |node| view_for(&caller, &look, node)).map(Json)
}

/// One node, by name or id.
#[route(get, path = "/v1/nodes/{node}", tag = "nodes", operation_id = "getNode",
    params(("node" = String, Path, description = "Name or id")), responses(
    (status = 200, body = NodeView),
))]
async fn show(State(app): State<App>, caller: Caller, Asked(asked): Asked) -> Result<Json<NodeView>, Problem> {
    let look = Look::take_for(&*app, &caller).await;
    Ok(Json(view_for(&caller, &look, &find_node_or_witness(&look.record, &asked)?)))
}

/// A node without the members that are outside the caller's scope.
fn view_for(caller: &Caller, look: &Look, node: &NodeRecord) -> NodeView {
    let mut view = NodeView::new(&look.world(), node);
    view.members.retain(|member| caller.sees(member.cluster.id));
    view
}

/// Whether a node accepts new members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ServiceBody {
    pub service: NodeServiceView,
}

/// Takes a node out of service, or returns it to service.
///
/// While a node drains, its leaders hand over and its members are replaced on other nodes, a few at a time. The node's
/// view shows how many members are left, and its findings show what blocks the drain.
#[route(put, path = "/v1/nodes/{node}/service", tag = "nodes", operation_id = "setNodeService",
    params(("node" = String, Path, description = "Name or id")), request_body = ServiceBody, responses(
    (status = 200, body = NodeView),
))]
async fn set_service(
    State(app): State<App>,
    Asked(asked): Asked,
    Body(body): Body<ServiceBody>,
) -> Result<Json<NodeView>, Problem> {
    let before = Look::take(&*app).await;
    let expected = NodeRecord { service: body.service.into(), ..find_node(&before.record, &asked)?.clone() };
    will_answer(200, &NodeView::new(&before.world(), &expected));
    let node = expected.id;
    app.record_command(Command::SetNodeService { at: WallTime::now(), node, service: expected.service }).await?;
    let look = Look::take(&*app).await;
    Ok(Json(NodeView::new(&look.world(), find_node(&look.record, &node.to_string())?)))
}

/// Removes a node that holds no members, or the witness. It cannot rejoin under its old id.
#[route(delete, path = "/v1/nodes/{node}", tag = "nodes", operation_id = "removeNode",
    params(("node" = String, Path, description = "Name or id")), responses(
    (status = 204, description = "Removed"),
))]
async fn remove(State(app): State<App>, Asked(asked): Asked) -> Result<StatusCode, Problem> {
    let node = find_node_or_witness(&app.record(), &asked)?.id;
    app.remove_node(node).await?;
    Ok(StatusCode::NO_CONTENT)
}
