//! A worker has no tokens, so it passes each request for the API or the console to a keeper, unopened. The keeper treats the request as if
//! the client had sent it there.

use crate::network::keepers;
use crate::network::peers::{PeerAddress, PeerError, Peers};
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use http::{HeaderName, HeaderValue, StatusCode, header};
use http_body_util::BodyExt;
use pgstead_api::Rejected;
use pgstead_api::origin::Origin;
use pgstead_api::problem::{Code, Problem};
use pgstead_api::servers::authority;
use pgstead_consensus::{Consensus, TokioRuntime};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Has the client's address. It counts only on a node's connection.
const PASSED_FOR: HeaderName = HeaderName::from_static("pgstead-passed-for");
/// These routes are about the worker itself.
const LOCAL: [&str; 3] = ["/healthz", "/readyz", "/metrics"];
/// Each passed request has its own connection, and keepers do not limit the connections of nodes.
const OPEN_MAX: usize = 64;
/// Above the API's own limit, so that the keeper words the usual refusal.
const BODY_BYTES_MAX: usize = 2 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// The keeper has shorter limits for each route.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(900);

#[derive(Clone)]
struct Passing {
    consensus: Consensus<TokioRuntime>,
    peers: Peers,
    open: Arc<Semaphore>,
}

pub fn around(public: axum::Router, consensus: Consensus<TokioRuntime>, peers: Peers) -> axum::Router {
    let passing = Arc::new(Passing { consensus, peers, open: Arc::new(Semaphore::new(OPEN_MAX)) });
    axum::Router::new().fallback_service(public).layer(axum::middleware::from_fn_with_state(passing, route))
}

async fn route(State(passing): State<Arc<Passing>>, mut request: Request, next: Next) -> Response {
    let is_from_node = request.extensions().get::<Origin>().is_some_and(|origin| origin.node.is_some());
    let passed_for = request.headers_mut().remove(PASSED_FOR).filter(|_| is_from_node);
    if passing.consensus.record().is_excerpt() && !LOCAL.contains(&request.uri().path()) {
        return match passed_for {
            Some(_) => StatusCode::MISDIRECTED_REQUEST.into_response(),
            None => passing.pass(request).await.into_response(),
        };
    }
    if let Some(client) = passed_for {
        let address = client.to_str().ok().and_then(|address| address.parse().ok());
        request.extensions_mut().insert(Origin { address, node: None });
    }
    next.run(request).await
}

fn unavailable(why: &str) -> Problem {
    Rejected::NoQuorum { why: format!("this node is a worker, and {why}; send the request to a keeper") }.into()
}

impl Passing {
    /// The controller comes first, because it has all that a request may need. A lock-out never goes to the compromised node.
    fn keepers_for(&self, path: &str) -> Result<Vec<PeerAddress>, Problem> {
        let named = path.strip_prefix("/v1/nodes/").and_then(|rest| rest.strip_suffix("/lock-out"));
        let compromised = named.and_then(|name| self.consensus.record().find_present_or_removed(name));
        if compromised == Some(self.consensus.node()) {
            let why = "this is the node to lock out, and it has now seen your token; send the request to another node, with --server";
            return Err(Problem::new(Code::Conflict, why));
        }
        let (mut all, controller) = (keepers::nearest_first(&self.consensus), self.consensus.leadership().leader);
        all.retain(|keeper| Some(keeper.node) != compromised);
        all.sort_by_key(|keeper| Some(keeper.node) != controller);
        Ok(all)
    }

    async fn pass(&self, request: Request) -> Result<Response, Problem> {
        let (mut head, body) = request.into_parts();
        let keepers = self.keepers_for(head.uri.path())?;
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str()).to_string();
        // The connections between nodes carry no WebSocket.
        if let Some(keeper) = keepers.first().filter(|_| head.headers.contains_key(header::SEC_WEBSOCKET_VERSION)) {
            return Ok(
                Redirect::temporary(&format!("https://{}{path}", authority(&keeper.host, keeper.port))).into_response()
            );
        }
        let permit = self.open.clone().try_acquire_owned().map_err(|_| unavailable("passes too many requests on"))?;
        let Ok(Ok(body)) = tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, BODY_BYTES_MAX)).await else {
            let why =
                format!("the body did not arrive; expected at most {BODY_BYTES_MAX} bytes within {BODY_TIMEOUT:?}");
            return Err(Problem::new(Code::Malformed, why));
        };
        // The console compares a form's origin with the host that the browser has asked for.
        if let Some(uri) =
            pgstead_api::console::authority(&head).and_then(|asked| format!("https://{asked}{path}").parse().ok())
        {
            head.uri = uri;
        }
        let client = head.extensions.get::<Origin>().and_then(|origin| origin.address);
        let client = client.and_then(|address| HeaderValue::try_from(address.to_string()).ok());
        head.headers.insert(PASSED_FOR, client.unwrap_or(HeaderValue::from_static("unknown")));
        head.extensions.clear();
        for name in [header::HOST, header::CONNECTION, header::TRANSFER_ENCODING, header::UPGRADE, header::EXPECT] {
            head.headers.remove(name);
        }
        for keeper in keepers {
            match self
                .peers
                .open_stream(&keeper, http::Request::from_parts(head.clone(), body.clone()), ANSWER_TIMEOUT)
                .await
            {
                Err(PeerError::Connect { .. }) => {}
                Ok(answer) if answer.status() == StatusCode::MISDIRECTED_REQUEST => {}
                Ok(answer) => {
                    let holding = move |frame| {
                        let _until_the_body_ends = &permit;
                        frame
                    };
                    let (answered, body) = answer.into_parts();
                    let mut answer = Response::new(Body::new(body.map_frame(holding)));
                    (*answer.status_mut(), *answer.headers_mut()) = (answered.status, answered.headers);
                    return Ok(answer);
                }
                // The keeper may have executed the request, so no other one gets it.
                Err(error) => return Err(Rejected::Unknown { why: error.to_string() }.into()),
            }
        }
        Err(unavailable("reaches no node with the full record"))
    }
}
