//! `/v1/shared-port`: the one port on which every gateway serves all clusters that consent.

use super::gateway_ports;
use crate::app::App;
use crate::extract::Body;
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::ToSchema;
use crate::view::SharedPortView;
use axum::Json;
use axum::extract::State;
use pgstead_types::network::settings::NetworkChange;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SharedPortBody {
    /// Usually 5432. It must be free on every node and edge.
    #[schema(minimum = 1, maximum = 65535)]
    pub port: u16,
}

/// The shared port, and the clusters that it serves.
#[route(get, path = "/v1/shared-port", tag = "network", operation_id = "getSharedPort", responses(
    (status = 200, body = SharedPortView),
))]
async fn show(State(app): State<App>) -> Json<SharedPortView> {
    Json(view(&app).await)
}

async fn view(app: &App) -> SharedPortView {
    let (observed, record) = (app.observed().await, app.record());
    let mut view = SharedPortView::new(&record);
    view.warnings.extend(view.port.into_iter().flat_map(|port| gateway_ports::taken(&record, observed.as_ref(), port)));
    view
}

/// Opens the shared port on every gateway, in place of an earlier one.
///
/// It serves only the clusters whose spec has `gateway.shared_port = true`.
#[route(put, path = "/v1/shared-port", tag = "network", operation_id = "enableSharedPort", request_body = SharedPortBody, responses(
    (status = 200, body = SharedPortView),
))]
async fn enable(State(app): State<App>, Body(body): Body<SharedPortBody>) -> Result<Json<SharedPortView>, Problem> {
    if body.port == 0 {
        return Err(Problem::new(Code::Invalid, "clients cannot dial port 0; expected 1 to 65535, such as 5432"));
    }
    gateway_ports::check_not_dns(&app.record(), app.observed().await.as_ref(), body.port)?;
    let replaced = app.record().network.shared_port.filter(|before| *before != body.port);
    app.network().change_network(NetworkChange::SetSharedPort { port: Some(body.port) }).await?;
    // A gateway that has loaded the change has also tried the port.
    app.network().await_certificates().await;
    let mut view = view(&app).await;
    view.warnings.extend(replaced.map(|before| format!("port {before} is closed; change the clients that use it")));
    Ok(Json(view))
}

/// Closes the shared port. Open sessions go on.
#[route(delete, path = "/v1/shared-port", tag = "network", operation_id = "disableSharedPort", responses(
    (status = 200, body = SharedPortView),
))]
async fn disable(State(app): State<App>) -> Result<Json<SharedPortView>, Problem> {
    app.network().change_network(NetworkChange::SetSharedPort { port: None }).await?;
    Ok(Json(SharedPortView::new(&app.record())))
}
