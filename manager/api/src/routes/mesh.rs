//! `/v1/mesh`: the WireGuard mesh between the nodes.

use super::Look;
use crate::app::App;
use crate::extract::{OptionalBody, Params};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use crate::view::{EnableMesh, MeshView};
use axum::Json;
use axum::extract::State;
use pgstead_types::NodeId;
use pgstead_types::network::mesh::{MTU_DEFAULT, MTU_RANGE, MeshChange, MeshState, StateAsked, parse_network};
use pgstead_types::network::settings::NetworkChange;
use pgstead_types::record::Record;
use serde::Deserialize;
use std::collections::BTreeMap;

async fn view(app: &App, states: &BTreeMap<NodeId, MeshState>) -> Json<MeshView> {
    Json(MeshView::new(&Look::take(&**app).await.world(), states))
}

/// Shows the mesh, and the path of each pair of nodes.
#[route(get, path = "/v1/mesh", tag = "nodes", operation_id = "getMesh", responses(
    (status = 200, body = MeshView),
))]
async fn show(State(app): State<App>) -> Json<MeshView> {
    let states = app.network().mesh_states(StateAsked::AsSeen).await;
    view(&app, &states).await
}

/// Enables the mesh, or changes its MTU.
///
/// The nodes change over after the answer, when every pair has proven its tunnel. `getMesh` shows the progress.
#[route(put, path = "/v1/mesh", tag = "nodes", operation_id = "enableMesh", request_body = EnableMesh, responses(
    (status = 200, body = MeshView),
))]
async fn enable(
    State(app): State<App>,
    OptionalBody(asked): OptionalBody<EnableMesh>,
) -> Result<Json<MeshView>, Problem> {
    let network = asked.network.as_deref().map(parse_network).transpose();
    let network = network.map_err(|why| Problem::new(Code::Invalid, format!("the network is not usable: {why}")))?;
    if let Some(mtu) = asked.mtu_bytes.filter(|mtu| !MTU_RANGE.contains(mtu)) {
        let (least, most) = (MTU_RANGE.start(), MTU_RANGE.end());
        let why = format!("the MTU is {mtu}; expected {least} to {most} bytes. The default is {MTU_DEFAULT}");
        return Err(Problem::new(Code::Invalid, why));
    }
    let states = app.network().mesh_states(StateAsked::AsSeen).await;
    let record = app.record();
    if let Some(why) = why_not_enabled(&record, &states).filter(|_| record.network.mesh.is_none()) {
        return Err(Problem::new(Code::Conflict, why));
    }
    app.network().change_network(NetworkChange::Mesh(MeshChange::Enable { network, mtu: asked.mtu_bytes })).await?;
    Ok(view(&app, &states).await)
}

fn why_not_enabled(record: &Record, states: &BTreeMap<NodeId, MeshState>) -> Option<String> {
    let troubles = record.accepted_nodes().filter_map(|node| match states.get(&node.id) {
        None => Some(format!("{} does not answer, or runs an older version", node.name)),
        Some(state) => state.trouble.as_ref().map(|why| format!("{}: {why}", node.name)),
    });
    let troubles = Vec::from_iter(troubles).join(". ");
    if !troubles.is_empty() {
        return Some(format!("the mesh needs every node, and some cannot take part. {troubles}"));
    }
    let why = "no node has an endpoint; set `endpoint` under [mesh] on each node that others can send UDP to";
    states.values().all(|state| !state.has_endpoint).then(|| why.to_string())
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct DisableParams {
    /// Disable the mesh even if nodes will not reach each other without it.
    #[serde(default)]
    force: bool,
}

/// Disables the mesh. Open connections continue outside of it.
///
/// It is refused if a node does not answer, or cannot reach another node outside the mesh.
#[route(delete, path = "/v1/mesh", tag = "nodes", operation_id = "disableMesh", params(DisableParams), responses(
    (status = 200, body = MeshView),
))]
async fn disable(State(app): State<App>, Params(params): Params<DisableParams>) -> Result<Json<MeshView>, Problem> {
    let record = app.record();
    let is_needed = record.mesh().is_some_and(|mesh| mesh.nodes.values().any(|node| node.has_changed_over));
    let must_test = is_needed && !params.force;
    let states = app.network().mesh_states(if must_test { StateAsked::WithOutside } else { StateAsked::AsSeen }).await;
    if let Some(why) = why_not_disabled(&record, &states).filter(|_| must_test) {
        return Err(Problem::new(Code::Conflict, why));
    }
    if record.network.mesh.is_some() {
        app.network().change_network(NetworkChange::Mesh(MeshChange::Disable)).await?;
    }
    Ok(view(&app, &states).await)
}

fn why_not_disabled(record: &Record, states: &BTreeMap<NodeId, MeshState>) -> Option<String> {
    let mesh = record.mesh()?;
    let obstacles = record.accepted_nodes().filter(|node| mesh.nodes.contains_key(&node.id)).filter_map(|node| {
        let Some(state) = states.get(&node.id) else {
            return Some(format!("{} does not answer, and would keep its routes until its daemon runs", node.name));
        };
        let names = state.unreachable_outside.iter().filter_map(|id| Some(record.nodes.get(id)?.name.as_str()));
        let names = Vec::from_iter(names).join(", ");
        (!names.is_empty()).then(|| format!("{} cannot reach {names} without the mesh", node.name))
    });
    let obstacles = Vec::from_iter(obstacles).join("; ");
    (!obstacles.is_empty()).then(|| {
        format!("the nodes may need the mesh: {obstacles}. Open pgstead's TCP ports between them first, or add --force")
    })
}
