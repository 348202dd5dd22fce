//! `/v1/join`: how a host becomes a node. The join token in the body stands for the admin token.

use crate::app::App;
use crate::backend::{JoinAnswer, JoinRequest, Rejected};
use crate::extract::Body;
use crate::problem::{Code, Problem};
use axum::Json;
use axum::extract::State;
use pgstead_types::record::{Record, Refusal};
use pgstead_types::spec::check_name;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(crate) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::new().routes(routes!(join))
}

/// A host's request to join the deployment. Mirrors `JoinRequest`.
#[derive(Serialize, ToSchema)]
#[schema(as = JoinRequest)]
#[serde(deny_unknown_fields)]
struct JoinRequestSchema {
    token: String,
    name: String,
    host: String,
    port: u16,
    region: String,
    zone: String,
    postgres_majors: Vec<u16>,
    pools: Vec<String>,
    /// A PKCS #10 request; the key stays on the host.
    csr_pem: String,
    /// A self-signed CA certificate of the same key, with the common name `pgstead node ID`. A deployment with node keys requires it.
    root_pem: Option<String>,
    /// The newest format version of the record that the host reads. A deployment that keeps sessions requires 6 or later.
    record_form: Option<u32>,
    /// Join as an edge, with a token that was made for one. An edge that joins again changes its name, address and region.
    #[serde(default)]
    edge: bool,
}

/// The response to a join request. Mirrors `JoinAnswer`.
#[derive(Serialize, ToSchema)]
#[schema(as = JoinAnswer)]
struct JoinAnswerSchema {
    #[schema(format = "uuid")]
    node: String,
    #[schema(format = "uuid")]
    deployment: String,
    ca_pem: String,
    /// Empty for an edge.
    cert_pem: String,
    peers: Vec<PeerSchema>,
    /// The recovery that the Raft group came from, if any.
    #[schema(format = "uuid")]
    recovery: Option<String>,
    keys: ListedKeysSchema,
    /// The certificates with which the new node proves itself to nodes that have not heard of it, in PEM.
    endorsements: Vec<String>,
    /// For an edge: the names of the nodes that have not confirmed that their certificates name its host.
    #[serde(default)]
    unconfirmed_nodes: Vec<String>,
}

/// The keys by which nodes accept each other.
#[derive(Serialize, ToSchema)]
#[schema(as = ListedKeys)]
struct ListedKeysSchema {
    /// The root certificate of each node in PEM, by the node's id.
    roots: std::collections::BTreeMap<String, String>,
    /// The ids of removed nodes.
    removed: Vec<String>,
    /// If true, a certificate from the deployment's CA no longer proves a node.
    enforced: bool,
}

/// Another node's address.
#[derive(Serialize, ToSchema)]
#[schema(as = Peer)]
struct PeerSchema {
    #[schema(format = "uuid")]
    node: String,
    host: String,
    port: u16,
}

/// Admits a host as a node or as an edge.
#[utoipa::path(post, path = "/v1/join", tag = "nodes", operation_id = "join", security(()), request_body = JoinRequestSchema, responses(
    (status = 200, body = JoinAnswerSchema),
    (status = "4XX", body = Problem, content_type = "application/problem+json"),
    (status = "5XX", body = Problem, content_type = "application/problem+json"),
))]
async fn join(State(app): State<App>, Body(request): Body<JoinRequest>) -> Result<Json<JoinAnswer>, Problem> {
    let invalid = |why: String| Problem::new(Code::Invalid, why);
    for (what, name) in [("node name", &request.name), ("region", &request.region), ("zone", &request.zone)] {
        check_name(what, name).map_err(|error| invalid(error.to_string()))?;
    }
    if request.host.is_empty() || request.host.len() > 253 || request.port == 0 {
        return Err(invalid(
            "host or port is out of range; expected the host name or IP address at which other nodes reach this one, \
             and the daemon's port"
                .to_string(),
        ));
    }
    match app.join(request).await {
        Err(Rejected::Refused(Refusal::Exists { name, .. })) => Err(name_is_taken(&app.record(), &name)),
        answer => Ok(Json(answer?)),
    }
}

/// A reinstalled host is a new node. Its old entry cannot be removed while it has members, and these may need the new node to move to.
fn name_is_taken(record: &Record, name: &str) -> Problem {
    let steps = match record.node_named(name).and_then(|old| record.clusters_on(old.id).next()) {
        None => format!("run `pgstead node remove {name}`, and join again"),
        Some(_) => format!(
            "join under another `name` in node.toml; the address may stay. Then run `pgstead node drain {name}`, which \
             rebuilds the old node's members, and `pgstead node remove {name}`"
        ),
    };
    let text = format!(
        "node {name:?} exists already; choose another name. If this is that host after a reinstallation, {steps}"
    );
    Problem::new(Code::Exists, text)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_reinstalled_host_is_told_the_order_of_steps() {
        let mut record = crate::fake::record();
        let text = super::name_is_taken(&record, "n2").detail;
        let steps = ["another `name`", "node drain n2", "node remove n2"].map(|step| text.find(step).unwrap());
        assert!(steps.is_sorted(), "{text}");
        record.clusters.clear();
        assert!(super::name_is_taken(&record, "n2").detail.ends_with("node remove n2`, and join again"));
    }
}
