//! `/v1/balancer`: the gateways' port for health checks, and the balancers whose PROXY headers they take.

use super::gateway_ports;
use crate::app::App;
use crate::extract::Body;
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::ToSchema;
use axum::Json;
use axum::extract::State;
use pgstead_types::network::balancer::{Balancer, HEALTH_PORT_DEFAULT};
use pgstead_types::network::settings::NetworkChange;
use pgstead_types::record::OPERATOR;
use pgstead_types::spec::clients::Network;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BalancerBody {
    /// 8008 if absent. It must be free on every node and edge. With `host_port`, 0 opens none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 0, maximum = 65535)]
    pub health_port: Option<u16>,
    /// The name of the cluster that a health path without a name is about, such as `/primary`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The addresses or networks of the balancers. Their connections must begin with a PROXY header.
    #[serde(default)]
    #[schema(value_type = Vec<String>)]
    pub proxy_from: BTreeSet<Network>,
    /// A port that leads to the leader of `cluster` on the leader's host, and to a standby on a standby's host. With it, only the hosts
    /// of that cluster's members open the two ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 65535)]
    pub host_port: Option<u16>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BalancerView {
    /// `null` while the port is closed.
    pub health_port: Option<u16>,
    /// The cluster that a health path without a name is about.
    pub cluster: Option<String>,
    /// The networks whose connections begin with a PROXY header.
    pub proxy_from: Vec<String>,
    /// The port that leads to each host's own member of `cluster`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_port: Option<u16>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The gateways' port for health checks, and the balancers that send PROXY headers.
#[route(get, path = "/v1/balancer", tag = "network", operation_id = "getBalancer", responses(
    (status = 200, body = BalancerView),
))]
async fn show(State(app): State<App>) -> Json<BalancerView> {
    let (observed, record) = (app.observed().await, app.record());
    let Some(balancer) = &record.network.balancer else { return Json(BalancerView::default()) };
    let mut warnings =
        Vec::from_iter(balancer.ports().flat_map(|port| gateway_ports::taken(&record, observed.as_ref(), port)));
    let missing = balancer.cluster.iter().filter(|name| record.cluster_named(name).is_none());
    warnings.extend(missing.map(|name| format!("there is no cluster {name}, so the paths without a name answer 404")));
    let listed = record.host_names().find(|host| host.parse().is_ok_and(|address| balancer.is_proxy(address)));
    warnings.extend(listed.map(|host| {
        format!(
            "{host} is one of pgstead's own hosts, so gateways refuse its clients unless they come through a balancer; give \
             that balancer another source address"
        )
    }));
    Json(BalancerView {
        health_port: Some(balancer.health_port).filter(|port| *port != 0),
        cluster: balancer.cluster.clone(),
        proxy_from: balancer.proxy_from.iter().map(ToString::to_string).collect(),
        host_port: balancer.host_port,
        warnings,
    })
}

/// Opens the port for health checks on every gateway, and lists the balancers. The request replaces all earlier values.
#[route(put, path = "/v1/balancer", tag = "network", operation_id = "enableBalancer", request_body = BalancerBody, responses(
    (status = 200, body = BalancerView),
))]
async fn enable(State(app): State<App>, Body(body): Body<BalancerBody>) -> Result<Json<BalancerView>, Problem> {
    let BalancerBody { health_port, cluster, proxy_from, host_port } = body;
    let balancer = Balancer { health_port: health_port.unwrap_or(HEALTH_PORT_DEFAULT), cluster, proxy_from, host_port };
    balancer.check().map_err(|why| Problem::new(Code::Invalid, why))?;
    let observed = app.observed().await;
    balancer.ports().try_for_each(|port| gateway_ports::check_not_dns(&app.record(), observed.as_ref(), port))?;
    set(app, Some(balancer)).await
}

/// Closes the port for health checks, and ends the PROXY protocol. Open sessions go on.
#[route(delete, path = "/v1/balancer", tag = "network", operation_id = "disableBalancer", responses(
    (status = 200, body = BalancerView),
))]
async fn disable(State(app): State<App>) -> Result<Json<BalancerView>, Problem> {
    set(app, None).await
}

async fn set(app: App, balancer: Option<Balancer>) -> Result<Json<BalancerView>, Problem> {
    app.require_format(OPERATOR, "support for balancers").await?;
    app.network().change_network(NetworkChange::SetBalancer { balancer }).await?;
    // A gateway that has loaded the change has also tried the port.
    let behind = app.network().await_certificates().await;
    let mut view = show(State(app)).await;
    view.warnings.extend(behind.iter().map(|node| format!("the gateway on {node} has not confirmed the change yet")));
    Ok(view)
}
