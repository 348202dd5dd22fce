//! Takes a request to the controller, so that any node answers.
//!
//! A node without a line to the controller goes through one peer. A write that cannot get there is refused. A read falls back to
//! this node's own record, which says so itself.

use crate::backend::{Backend, Rejected};
use crate::extract::{BODY_BYTES_MAX, too_large};
use crate::origin::ClientAddress;
use crate::problem::{Code, Problem};
use crate::routing::{Answerer, Route, Spec};
use crate::spec_change::SpecChange;
use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{NodeId, older_messages};
use std::sync::Arc;
use std::time::Duration;

pub use crate::origin::FORWARDED;

/// Lets the receiver of a forwarded request forward it once more, to its controller.
const RELAY: HeaderName = HeaderName::from_static("pgstead-relay");

/// Enough for a new connection over a slow line, and for a new controller to collect its first reports.
const POLL_TIMEOUT: Duration = Duration::from_secs(3);

/// The node to which a request goes next.
#[derive(Clone, Copy, Debug)]
pub enum Hop {
    Controller(NodeId),
    Relay(NodeId),
}

/// Whether another node has forwarded the request for a final answer. Two nodes that each take the other for the controller would otherwise
/// pass it to and fro.
pub fn ends_here(request: &Request) -> bool {
    request.headers().contains_key(&FORWARDED) && !request.headers().contains_key(&RELAY)
}

/// The peer that takes a client's request to the controller, if this node has no line to it. A request about a lock-out takes no such
/// detour, because the peer may be the compromised node.
pub fn relay_for(backend: &dyn Backend, request: &Request) -> Option<Hop> {
    let may_relay = !request.headers().contains_key(&FORWARDED) && answerer(request) != Some(Answerer::Trusted);
    backend.network().relay_to_controller().filter(|_| may_relay).map(Hop::Relay)
}

fn answerer(request: &Request) -> Option<Answerer> {
    request.extensions().get::<&Route>().map(|route| route.answerer)
}

pub async fn to_controller(State(backend): State<Arc<dyn Backend>>, request: Request, next: Next) -> Response {
    let answerer = answerer(&request);
    let controller = if answerer == Some(Answerer::Trusted) {
        let (method, uri) = (request.method().clone(), request.uri().clone());
        match crate::compromised::controller_for(&*backend, &method, uri.path()).await {
            Ok(controller) => controller,
            Err(problem) => return problem.into_response(),
        }
    } else {
        backend.controller()
    };
    let reads = request.method().is_safe();
    if controller == Some(backend.node()) {
        // A chore does that too, but a script's first requests after `pgstead init` come sooner.
        if !reads {
            backend.begin_newest_format().await;
        }
        return next.run(request).await;
    }
    if ends_here(&request) {
        return if reads {
            next.run(request).await
        } else {
            Problem::no_controller("the request was forwarded to a node that does not lead the Raft group")
                .into_response()
        };
    }
    let Some(hop) = relay_for(&*backend, &request).or(controller.map(Hop::Controller)) else {
        return if reads {
            next.run(request).await
        } else {
            Problem::no_controller("the Raft group has no leader that this node knows of").into_response()
        };
    };
    let (parts, body) = request.into_parts();
    let bytes = match Limited::new(body, BODY_BYTES_MAX).collect().await {
        Ok(collected) => collected.to_bytes(),
        Err(error) if error.is::<http_body_util::LengthLimitError>() => return too_large().into_response(),
        Err(_) => {
            return Problem::new(Code::Malformed, "the body ended early; expected as many bytes as announced")
                .into_response();
        }
    };
    let sent = http::Request::from_parts(parts.clone(), bytes.clone());
    let asking = ask(&*backend, hop, sent);
    let answer = if answerer == Some(Answerer::Polled) { ask_briefly(asking).await } else { asking.await };
    match answer {
        Ok(answer) if reads && answer.status().is_server_error() => {
            next.run(Request::from_parts(parts, Body::from(bytes))).await
        }
        Ok(answer) => {
            let route = parts.extensions.get::<&Route>().copied();
            let reworded = match (hop, route) {
                (Hop::Controller(to), Some(route)) => too_old(&*backend, to, route, &bytes, &answer),
                _ => None,
            };
            answer.map(|body| reworded.map_or_else(|| Body::from(body), Body::from))
        }
        Err(rejected) if reads => {
            tracing::debug!(?hop, error = %rejected, "answering from this node's own record");
            next.run(Request::from_parts(parts, Body::from(bytes))).await
        }
        Err(rejected) => Problem::from(rejected).into_response(),
    }
}

/// A new body for the answer of a controller that does not know a route or a key which this node knows. It names the host to upgrade.
/// The code stays, because clients fall back on it.
fn too_old(
    backend: &dyn Backend,
    controller: NodeId,
    route: &Route,
    asked: &[u8],
    answer: &http::Response<Bytes>,
) -> Option<Vec<u8>> {
    if !answer.status().is_client_error() {
        return None;
    }
    let problem: Problem = serde_json::from_slice(answer.body()).ok()?;
    let is_known_here = || match route.spec {
        Some(Spec::Whole) => Json::<ClusterSpec>::from_bytes(asked).is_ok(),
        Some(Spec::Change) => Json::<SpecChange>::from_bytes(asked).is_ok(),
        None => false,
    };
    let is_older = matches!(problem.code, Code::NoSuchRoute | Code::MethodNotAllowed)
        || (problem.code == Code::Invalid && older_messages::lacks_any_field(&problem.detail) && is_known_here());
    if !is_older {
        return None;
    }
    let detail = format!(
        "this request needs a newer controller, but {} runs an older version of pgstead; upgrade it",
        backend.record().nodes.get(&controller)?.name
    );
    serde_json::to_vec(&Problem { detail, ..problem }).ok()
}

/// Gives up on a controller that is silent, or whose older build lacks the route. The asked node then answers itself.
async fn ask_briefly(
    asking: impl Future<Output = Result<http::Response<Bytes>, Rejected>>,
) -> Result<http::Response<Bytes>, Rejected> {
    let given_up = |why: &str| Rejected::Unknown { why: why.into() };
    let answer =
        tokio::time::timeout(POLL_TIMEOUT, asking).await.map_err(|_| given_up("the controller is silent"))??;
    let lacks_route = answer.status() == StatusCode::NOT_FOUND
        && serde_json::from_slice::<serde_json::Value>(answer.body())
            .is_ok_and(|problem| problem["code"] == "no_such_route");
    if lacks_route { Err(given_up("the controller runs an older build")) } else { Ok(answer) }
}

/// One request to another node's API.
pub async fn ask(
    backend: &dyn Backend,
    hop: Hop,
    mut request: http::Request<Bytes>,
) -> Result<http::Response<Bytes>, Rejected> {
    let from = match request.extensions().get::<ClientAddress>() {
        Some(ClientAddress(address)) => format!("{} {address}", backend.node()),
        None => backend.node().to_string(),
    };
    // Drop the path parameters that this node's router has attached to the request.
    request.extensions_mut().clear();
    request
        .headers_mut()
        .insert(FORWARDED, HeaderValue::from_str(&from).expect("a UUID and an address are plain text"));
    // These headers apply to a single connection, and the next connection sets its own.
    for name in [header::CONNECTION, header::TRANSFER_ENCODING, header::CONTENT_LENGTH, header::HOST, header::UPGRADE] {
        request.headers_mut().remove(name);
    }
    let (Hop::Controller(to) | Hop::Relay(to)) = hop;
    match hop {
        Hop::Controller(_) => request.headers_mut().remove(RELAY),
        Hop::Relay(_) => request.headers_mut().insert(RELAY, HeaderValue::from_static("once")),
    };
    let mut answer = backend.forward(to, request).await?;
    for name in [header::CONNECTION, header::TRANSFER_ENCODING, header::CONTENT_LENGTH] {
        answer.headers_mut().remove(name);
    }
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        return Err(Rejected::Unknown { why: "the other node answered with another protocol".into() });
    }
    Ok(answer)
}
