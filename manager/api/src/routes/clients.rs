//! `/v1/clusters/{cluster}/clients`: the rules for clients, the open sessions, and the verdict on one client.

use super::client_warnings;
use crate::app::App;
use crate::extract::{Asked, Params, find_cluster};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::IntoParams;
use crate::view::{AdmissionView, ClientsView, SessionView};
use axum::Json;
use axum::extract::State;
use pgstead_types::spec::clients::Client;
use serde::Deserialize;

/// The rules for clients, and the sessions on all members with their clients' real addresses.
#[route(get, path = "/v1/clusters/{cluster}/clients", tag = "clusters", operation_id = "getClients",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = ClientsView),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn show_clients(State(app): State<App>, Asked(asked): Asked) -> Result<Json<ClientsView>, Problem> {
    let (cluster, spec) = find_cluster(&app.record(), &asked).map(|held| (held.id, held.spec.clone()))?;
    let (all, mut warnings) = client_warnings::sessions(&app, cluster).await?;
    warnings.extend(client_warnings::of_rules(&app, cluster, &spec).await);
    Ok(Json(ClientsView { rules: spec.clients, sessions: SessionView::select(&all, |_| true), warnings }))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ClientParams {
    /// The client's IPv4 or IPv6 address.
    address: String,
    /// The role as which it logs in.
    role: String,
    /// The database; the cluster's own if absent.
    database: Option<String>,
}

/// Says whether the rules admit a client, and why.
#[route(get, path = "/v1/clusters/{cluster}/clients/check", tag = "clusters", operation_id = "checkClient",
    params(("cluster" = String, Path, description = "Name or id"), ClientParams), responses(
    (status = 200, body = AdmissionView),
))]
async fn check_client(
    State(app): State<App>,
    Asked(asked): Asked,
    Params(params): Params<ClientParams>,
) -> Result<Json<AdmissionView>, Problem> {
    let record = app.record();
    let spec = &find_cluster(&record, &asked)?.spec;
    let invalid = |why: &str| Problem::new(Code::Invalid, why);
    let address = params.address.parse().map_err(|_| invalid("address is not valid; expected one such as 10.1.2.3"))?;
    if params.role.is_empty() {
        return Err(invalid("role is empty; expected the name of a role"));
    }
    let database = params.database.as_deref().unwrap_or(&spec.database);
    Ok(Json(AdmissionView::new(&spec.clients, &Client { address, role: &params.role, database, uses_tls: true })))
}
