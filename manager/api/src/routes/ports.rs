//! `/v1/ports`: the ranges from which clusters get their ports.

use super::gateway_ports;
use crate::app::App;
use crate::extract::Body;
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::view::{PortRangeView, PortRangesView};
use axum::Json;
use axum::extract::State;
use pgstead_types::network::ports::PortRange;
use pgstead_types::network::settings::NetworkChange;

/// The clusters' ranges of ports, and how many ports are free.
#[route(get, path = "/v1/ports", tag = "network", operation_id = "getPorts", responses(
    (status = 200, body = PortRangesView),
))]
async fn show(State(app): State<App>) -> Json<PortRangesView> {
    Json(PortRangesView::new(&app.record()))
}

/// Adds a range of ports for new clusters.
///
/// It may overlap the present ranges. Existing clusters keep their ports.
#[route(post, path = "/v1/ports", tag = "network", operation_id = "addPorts", request_body = PortRangeView, responses(
    (status = 200, body = PortRangesView),
))]
async fn add(State(app): State<App>, Body(body): Body<PortRangeView>) -> Result<Json<PortRangesView>, Problem> {
    let range = PortRange { first: body.first, last: body.last };
    range.check().map_err(|why| Problem::new(Code::Invalid, why))?;
    let observed = app.observed().await;
    let dns_port = observed
        .as_ref()
        .and_then(|seen| seen.dns.values().map(|dns| dns.address.port()).find(|port| range.contains(*port)));
    if let Some(port) = dns_port {
        gateway_ports::check_not_dns(&app.record(), observed.as_ref(), port)?;
    }
    app.network().change_network(NetworkChange::AddPorts(range)).await?;
    Ok(Json(PortRangesView::new(&app.record())))
}
