//! `/v1/dns`: the domain under which clusters have names.

use crate::app::App;
use crate::extract::Body;
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::schema::ToSchema;
use crate::view::DnsView;
use axum::Json;
use axum::extract::State;
use pgstead_types::network::dns::parse_domain;
use pgstead_types::network::settings::NetworkChange;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DomainBody {
    /// Such as `pg.internal`. The cluster `app` then has the name `app.pg.internal`.
    pub domain: String,
}

/// The domain, and the nodes that answer DNS queries.
#[route(get, path = "/v1/dns", tag = "network", operation_id = "getDns", responses(
    (status = 200, body = DnsView),
))]
async fn show(State(app): State<App>) -> Json<DnsView> {
    Json(view(&app).await)
}

/// Gives every cluster names under a domain, in place of an earlier domain.
///
/// It answers when the certificates of all reachable nodes have the names. `warnings` lists the other nodes.
#[route(put, path = "/v1/dns", tag = "network", operation_id = "enableDns", request_body = DomainBody, responses(
    (status = 200, body = DnsView),
))]
async fn enable(State(app): State<App>, Body(body): Body<DomainBody>) -> Result<Json<DnsView>, Problem> {
    let domain = parse_domain(&body.domain).map_err(|why| Problem::new(Code::Invalid, why))?;
    let replaced = app.record().network.domain.clone().filter(|before| *before != domain);
    app.network().change_network(NetworkChange::SetDomain { domain: Some(domain) }).await?;
    let behind = app.network().await_certificates().await;
    let mut view = view(&app).await;
    view.warnings.extend(replaced.map(|before| format!("the names under {before} do not work any more")));
    if !behind.is_empty() {
        view.warnings.push(format!(
            "the certificates on {} may not have the names yet, so clients cannot verify them there; `pgstead status` shows those nodes",
            behind.join(", ")
        ));
    }
    Ok(Json(view))
}

/// Takes the names under the domain away, from DNS and from certificates. Open sessions go on.
#[route(delete, path = "/v1/dns", tag = "network", operation_id = "disableDns", responses(
    (status = 200, body = DnsView),
))]
async fn disable(State(app): State<App>) -> Result<Json<DnsView>, Problem> {
    let removed = app.record().network.domain.clone();
    app.network().change_network(NetworkChange::SetDomain { domain: None }).await?;
    let mut view = view(&app).await;
    view.warnings.extend(
        removed.map(|domain| format!("the names under {domain} do not work any more, also on the shared port")),
    );
    Ok(Json(view))
}

async fn view(app: &App) -> DnsView {
    let observed = app.observed().await;
    let mut view = DnsView::new(&app.record(), observed.as_ref().map(|observed| &observed.dns));
    for server in view.servers.iter_mut().flatten() {
        if observed
            .as_ref()
            .and_then(|observed| observed.nodes.get(&server.node.id))
            .is_some_and(|seen| !seen.reachable)
        {
            server.problem = Some(format!("{} is unreachable, so its DNS server may not answer", server.node.name));
        }
    }
    view
}
