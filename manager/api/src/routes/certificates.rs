//! `/v1/ca`, and `ca` and `certificate` below a cluster: the rotation of CAs, and users' own certificates.

use crate::app::App;
use crate::certificates::{CaStepBody, CertificateBody};
use crate::extract::{Asked, Body, find_cluster, find_node};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::view::{CaView, CertificateView};
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::ClusterId;
use std::collections::BTreeSet;

/// The deployment's CA, which proves the API, and the state of its rotation.
#[route(get, path = "/v1/ca", tag = "certificates", operation_id = "getCa", responses(
    (status = 200, body = CaView),
))]
async fn show_ca(State(app): State<App>) -> Result<Json<CaView>, Problem> {
    Ok(Json(app.certificates()?.show_ca(None).await?))
}

/// Takes one step of the rotation of the deployment's CA.
///
/// `switch` and `retire` are refused while `waiting_for` lists a node that is not in `without`.
#[route(post, path = "/v1/ca/steps", tag = "certificates", operation_id = "stepCa", request_body = CaStepBody, responses(
    (status = 200, body = CaView),
))]
async fn step_ca(State(app): State<App>, Body(body): Body<CaStepBody>) -> Result<Json<CaView>, Problem> {
    take_step(&app, None, body).await
}

/// A cluster's CA, the state of its rotation, and the clients that refuse its certificates.
#[route(get, path = "/v1/clusters/{cluster}/ca", tag = "certificates", operation_id = "getClusterCa",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = CaView),
))]
async fn show_cluster_ca(State(app): State<App>, Asked(asked): Asked) -> Result<Json<CaView>, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    Ok(Json(app.certificates()?.show_ca(Some(cluster)).await?))
}

/// Takes one step of the rotation of a cluster's CA.
///
/// `switch` and `retire` are refused while `waiting_for` lists a node that is not in `without`.
#[route(post, path = "/v1/clusters/{cluster}/ca/steps", tag = "certificates", operation_id = "stepClusterCa",
    params(("cluster" = String, Path, description = "Name or id")), request_body = CaStepBody, responses(
    (status = 200, body = CaView),
))]
async fn step_cluster_ca(
    State(app): State<App>,
    Asked(asked): Asked,
    Body(body): Body<CaStepBody>,
) -> Result<Json<CaView>, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    take_step(&app, Some(cluster), body).await
}

async fn take_step(app: &App, cluster: Option<ClusterId>, body: CaStepBody) -> Result<Json<CaView>, Problem> {
    let record = app.record();
    let mut without = BTreeSet::new();
    for name in &body.without {
        without.insert(find_node(&record, name)?.id);
    }
    let service = app.certificates()?;
    service.take_ca_step(cluster, body.step, without).await?;
    Ok(Json(service.show_ca(cluster).await?))
}

/// The user's own certificate of a cluster, without its key.
#[route(get, path = "/v1/clusters/{cluster}/certificate", tag = "certificates", operation_id = "getCertificate",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 200, body = CertificateView),
))]
async fn show_certificate(State(app): State<App>, Asked(asked): Asked) -> Result<Json<CertificateView>, Problem> {
    let record = app.record();
    let cluster = find_cluster(&record, &asked)?;
    app.certificates()?.show_certificate(cluster.id)?.map(Json).ok_or_else(|| {
        let name = &cluster.spec.name;
        let text =
            format!("cluster {name} has no certificate of yours; its gateways present certificates of its own CA");
        Problem::new(Code::NotFound, text)
    })
}

/// Sets or replaces the certificate that gateways present for the cluster's `tls.names`. Open sessions continue.
#[route(put, path = "/v1/clusters/{cluster}/certificate", tag = "certificates", operation_id = "setCertificate",
    params(("cluster" = String, Path, description = "Name or id")), request_body = CertificateBody, responses(
    (status = 200, body = CertificateView),
))]
async fn set_certificate(
    State(app): State<App>,
    Asked(asked): Asked,
    Body(body): Body<CertificateBody>,
) -> Result<Json<CertificateView>, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    Ok(Json(app.certificates()?.set_certificate(cluster, body).await?))
}

/// Removes the user's own certificate. Gateways then present certificates of the cluster's CA for all names.
#[route(delete, path = "/v1/clusters/{cluster}/certificate", tag = "certificates", operation_id = "removeCertificate",
    params(("cluster" = String, Path, description = "Name or id")), responses(
    (status = 204, description = "The cluster has no certificate of the user now"),
))]
async fn remove_certificate(State(app): State<App>, Asked(asked): Asked) -> Result<StatusCode, Problem> {
    let cluster = find_cluster(&app.record(), &asked)?.id;
    app.certificates()?.remove_certificate(cluster).await?;
    Ok(StatusCode::NO_CONTENT)
}
