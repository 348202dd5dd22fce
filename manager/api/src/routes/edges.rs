//! `/v1/edges`: the hosts that run only a gateway.

use super::Look;
use crate::app::App;
use crate::caller::Caller;
use crate::extract::{Asked, Params};
use crate::page::{Page, PageParams, cut};
use crate::problem::Problem;
use crate::routing::route;
use crate::view::EdgeView;
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::NodeId;
use pgstead_types::network::edges::EdgeRecord;
use pgstead_types::network::settings::NetworkChange;
use pgstead_types::record::Record;

/// All edges.
#[route(get, path = "/v1/edges", tag = "nodes", operation_id = "listEdges", params(PageParams), responses(
    (status = 200, body = Page<EdgeView>),
))]
async fn list(
    State(app): State<App>,
    caller: Caller,
    Params(page): Params<PageParams>,
) -> Result<Json<Page<EdgeView>>, Problem> {
    let look = Look::take_for(&*app, &caller).await;
    let all = look.record.network.edges.iter().map(|(id, edge)| (*id, edge)).collect::<Vec<_>>();
    let by_id = all.iter().map(|entry| (entry.0, entry));
    cut(&page, by_id, |(id, edge)| view_for(&app, &caller, &look, *id, edge)).map(Json)
}

/// One edge, by name or id.
#[route(get, path = "/v1/edges/{node}", tag = "nodes", operation_id = "getEdge",
    params(("node" = String, Path, description = "Name or id")), responses(
    (status = 200, body = EdgeView),
))]
async fn show(State(app): State<App>, caller: Caller, Asked(asked): Asked) -> Result<Json<EdgeView>, Problem> {
    let look = Look::take_for(&*app, &caller).await;
    let (id, edge) = find(&look.record, &asked)?;
    Ok(Json(view_for(&app, &caller, &look, id, edge)))
}

/// Removes an edge. Nodes refuse its key from then on, and end the sessions that came through it.
#[route(delete, path = "/v1/edges/{node}", tag = "nodes", operation_id = "removeEdge",
    params(("node" = String, Path, description = "Name or id")), responses(
    (status = 204, description = "Removed"),
))]
async fn remove(State(app): State<App>, Asked(asked): Asked) -> Result<StatusCode, Problem> {
    let id = find(&app.record(), &asked)?.0;
    app.network().change_network(NetworkChange::RemoveEdge { id }).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn find<'a>(record: &'a Record, asked: &str) -> Result<(NodeId, &'a EdgeRecord), Problem> {
    record.find_edge(asked).ok_or_else(|| Problem::not_found("edge", asked))
}

/// An edge without the clusters outside the caller's scope, and without findings, which may name their ports.
fn view_for(app: &App, caller: &Caller, look: &Look, id: NodeId, edge: &EdgeRecord) -> EdgeView {
    let mut view = EdgeView::new(&look.world(), id, edge, app.network().observe_edge(id).as_ref());
    view.clusters.retain(|name| look.record.cluster_named(name).is_some_and(|cluster| caller.sees(cluster.id)));
    view.findings.retain(|_| caller.sees_all());
    view
}
