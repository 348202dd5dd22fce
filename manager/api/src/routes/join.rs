//! `/v1/join`: how a host becomes a node. The join token in the body stands for the admin token.

use crate::app::App;
use crate::backend::{JoinAnswer, JoinRequest, Rejected};
use crate::extract::Body;
use crate::problem::{Code, Problem};
use crate::routing::route;
use axum::Json;
use axum::extract::State;
use pgstead_types::record::{Record, Refusal};
use pgstead_types::spec::check_name;

/// Admits a host as a node or as an edge.
#[route(post, path = "/v1/join", tag = "nodes", operation_id = "join", security(()), request_body = crate::schema::JoinRequestSchema, responses(
    (status = 200, body = crate::schema::JoinAnswerSchema),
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
