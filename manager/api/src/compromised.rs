//! Keeps requests away from a compromised host, and refuses the requests that come from it.

use crate::app::App;
use crate::backend::Backend;
use crate::origin::Origin;
use crate::problem::{Code, Problem};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use pgstead_types::NodeId;
use pgstead_types::record::Record;

/// An error names at most this many removed nodes.
const LISTED_MAX: usize = 5;

/// Finds the node to lock out, by name or id. It may have been removed long ago.
pub(crate) fn find(record: &Record, asked: &str) -> Result<NodeId, Problem> {
    record.find_present_or_removed(asked).ok_or_else(|| {
        if record.is_or_was_edge(asked) || record.find_witness(asked).is_some() {
            let why = format!(
                "{asked} is the name of an edge or a witness, which holds no secret and needs no lock-out; `pgstead node remove \
                 {asked}` shuts it out at once"
            );
            return Problem::new(Code::Conflict, why);
        }
        let nameless = record.removed_full_nodes().filter(|node| record.name_of_node(**node).is_none());
        let ids: Vec<String> = nameless.take(LISTED_MAX).map(ToString::to_string).collect();
        if ids.is_empty() {
            return Problem::not_found("node", asked);
        }
        let (asked, ids) = (pgstead_types::text::shortened(asked), ids.join(", "));
        let why = format!(
            "no node has the name {asked:?}. The record has forgotten the names of some removed nodes; if it was one of \
             them, give any of these ids instead: {ids}"
        );
        Problem::new(Code::NotFound, why)
    })
}

/// The controller to which a request about a lock-out may be forwarded. The request never goes to the compromised node, because it carries
/// an admin's token, and that node could only pretend to obey. If that node is the controller, this node answers a check itself, and has
/// another controller elected for the lock-out.
pub(crate) async fn controller_for(
    backend: &dyn Backend,
    method: &http::Method,
    path: &str,
) -> Result<Option<NodeId>, Problem> {
    let asked = path.strip_prefix("/v1/nodes/").and_then(|rest| rest.split('/').next()).unwrap_or_default();
    // Names and ids need no percent-encoding, so an encoded one is unknown.
    let node = find(&backend.record(), asked)?;
    if node == backend.node() {
        return Err(Problem::new(
            Code::Conflict,
            "this is the node to lock out, and it has now seen your token; send the request to another node, with \
             --server",
        ));
    }
    match backend.controller().filter(|controller| *controller != node) {
        None if *method == http::Method::POST => Ok(Some(backend.lock_outs()?.elect_without(node).await?)),
        other => Ok(other),
    }
}

/// Refuses clients at a denied address. A node proves itself by its key, and may forward other clients' requests from any address.
pub(crate) async fn refuse_denied(State(backend): State<App>, request: Request, next: Next) -> Response {
    let client = request.extensions().get::<Origin>().filter(|origin| origin.node.is_none());
    match client.and_then(|origin| origin.address).filter(|address| backend.record().trust.lock_outs.denies(*address)) {
        Some(address) => {
            let why = format!(
                "{address} belonged to a node that was locked out, so its requests are refused; from another host, run \
                 `pgstead exposure done address:{address}` to allow it again"
            );
            Problem::new(Code::Forbidden, why).into_response()
        }
        None => next.run(request).await,
    }
}
