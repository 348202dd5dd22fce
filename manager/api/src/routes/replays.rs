//! `/v1/replays`: the ports on which gateways pass HTTP requests to an application, and replay them in the leader's region.

use super::gateway_ports;
use crate::app::App;
use crate::backend::Rejected;
use crate::extract::{Asked, Body};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::view::{ReplayBody, ReplayView};
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::network::replays::Replay;
use pgstead_types::network::settings::NetworkChange;
use pgstead_types::spec::check_name;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// All replays.
#[route(get, path = "/v1/replays", tag = "network", operation_id = "listReplays", responses(
    (status = 200, body = Vec<ReplayView>),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn list(State(app): State<App>) -> Json<Vec<ReplayView>> {
    let (observed, record) = (app.observed().await, app.record());
    let directory = record.directory();
    let view = |(name, replay): (&String, &Replay)| {
        ReplayView::new(&directory, name, replay, gateway_ports::taken(&record, observed.as_ref(), replay.port))
    };
    Json(record.network.replays.iter().map(view).collect())
}

/// Adds a replay, or replaces the one with this name.
#[route(put, path = "/v1/replays/{replay}", tag = "network", operation_id = "putReplay",
    params(("replay" = String, Path, description = "Name")), request_body = ReplayBody, responses(
    (status = 200, body = ReplayView),
))]
async fn put(
    State(app): State<App>,
    Asked(name): Asked,
    Body(body): Body<ReplayBody>,
) -> Result<Json<ReplayView>, Problem> {
    check_name("replay name", &name).map_err(Rejected::from)?;
    check_name("cluster name", &body.cluster).map_err(Rejected::from)?;
    let replay = Replay { cluster: body.cluster, port: body.port, backends: body.backends };
    replay.check().map_err(|why| Problem::new(Code::Invalid, why))?;
    let directory = app.record().directory();
    let regions: BTreeSet<&str> = directory.nodes.values().map(|node| node.region.as_str()).collect();
    if let Some(unknown) = replay.backends.keys().find(|region| !regions.contains(region.as_str())) {
        let (unknown, known): (String, _) = (unknown.chars().take(80).collect(), Vec::from_iter(regions).join(", "));
        return Err(Problem::new(
            Code::Invalid,
            format!("no node is in the region {unknown:?}; expected one of {known}"),
        ));
    }
    let is_gateway = |backend: &&SocketAddr| {
        let (mut nodes, ip) = (directory.nodes.values(), backend.ip());
        backend.port() == replay.port
            && nodes.any(|node| node.host.parse() == Ok(ip) || node.client_address == Some(ip))
    };
    if let Some(backend) = replay.backends.values().flatten().find(is_gateway) {
        let why =
            format!("the backend {backend} is the replay's own port on a node; choose another port for the replay");
        return Err(Problem::new(Code::Conflict, why));
    }
    gateway_ports::check_not_dns(&app.record(), app.observed().await.as_ref(), replay.port)?;
    app.network().change_network(NetworkChange::PutReplay { name: name.clone(), replay: replay.clone() }).await?;
    // A gateway that has loaded the change has also tried the port.
    app.network().await_certificates().await;
    let taken = gateway_ports::taken(&app.record(), app.observed().await.as_ref(), replay.port);
    Ok(Json(ReplayView::new(&directory, &name, &replay, taken)))
}

/// Removes a replay. Gateways close its port.
#[route(delete, path = "/v1/replays/{replay}", tag = "network", operation_id = "removeReplay",
    params(("replay" = String, Path, description = "Name")), responses(
    (status = 204, description = "Removed"),
))]
async fn remove(State(app): State<App>, Asked(name): Asked) -> Result<StatusCode, Problem> {
    check_name("replay name", &name).map_err(Rejected::from)?;
    app.network().change_network(NetworkChange::RemoveReplay { name }).await?;
    Ok(StatusCode::NO_CONTENT)
}
