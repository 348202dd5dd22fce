//! Decides who may call an internal route. Edges are refused everywhere, except behind [`nodes_and_edges`].

use super::key_list::{KeyList, NotAPeer};
use super::peers::REMOVED;
use super::server::Connection;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use pgstead_types::NodeId;
use std::sync::Arc;

pub(super) const NOT_ITS_OWN: &str = "this route requires the certificate of the calling node";

/// The node or edge whose key a request has proved.
#[derive(Clone, Copy)]
pub struct Caller(pub NodeId);

/// The middleware for the routes that have no secret and change nothing: pings and the directory. It adds the extension [`Caller`].
pub async fn nodes_and_edges(State(keys): State<KeyList>, mut request: Request, next: Next) -> Response {
    let Some(connection) = request.extensions().get::<Arc<Connection>>().cloned() else { return forbidden() };
    let caller = match (connection.refusal(&keys), connection.peer) {
        (None, Some(node)) => node,
        (None, None) => return forbidden(),
        (Some(NotAPeer::Edge(edge)), _) => edge,
        (Some(why), _) => return refused(why),
    };
    request.extensions_mut().insert(Caller(caller));
    next.run(request).await
}

/// The answer to a caller that the key list refuses.
pub fn refused(why: NotAPeer) -> Response {
    match why {
        // The header tells the removed node's daemon to exit.
        NotAPeer::Removed => {
            (StatusCode::FORBIDDEN, [(REMOVED, "true")], "this node was removed from the deployment").into_response()
        }
        why => (StatusCode::FORBIDDEN, format!("the calling node is not accepted: {why}")).into_response(),
    }
}

/// The answer to a caller without the certificate of the node for which it speaks.
pub fn forbidden() -> Response {
    (StatusCode::FORBIDDEN, NOT_ITS_OWN).into_response()
}
