//! `/v1/network`: the lines between regions and hosts. The asked node answers itself, because it may have no line to the controller.

use crate::app::App;
use crate::routing::route;
use crate::view::{NetworkView, World};
use axum::Json;
use axum::extract::State;
use pgstead_types::network::mesh::StateAsked;

/// Round trips, loss and outages between regions and hosts. In a deployment that sends no pings, measuring takes up to 3 s.
#[route(get, path = "/v1/network", tag = "nodes", operation_id = "getNetwork", responses(
    (status = 200, body = NetworkView),
))]
async fn show(State(app): State<App>) -> Json<NetworkView> {
    let has_mesh = app.record().network.mesh.is_some();
    let mesh =
        async { if has_mesh { app.network().mesh_states(StateAsked::AsSeen).await } else { Default::default() } };
    let (measured, mesh) = tokio::join!(app.network().measure_lines(), mesh);
    let (record, raft) = (app.record(), app.raft());
    let world =
        World { record: &record, observed: None, answering: app.node(), controller: app.controller(), raft: &raft };
    Json(NetworkView::new(&world, &measured, &mesh))
}
