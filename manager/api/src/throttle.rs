//! Applies the rate limits to each request on the node where it first arrives. It runs before the check of the token, so a token that is
//! revoked while its request waits is still refused.

use crate::app::App;
use crate::authorize::bearer;
use crate::origin::{FORWARDED, FromConsole, Origin};
use crate::problem::{Code, Problem};
use crate::rate_limits::{RateLimits, RequestKind, Turn, Turns};
use crate::routing::Route;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use pgstead_types::Tick;
use pgstead_types::access::tokens::{Presented, Role};
use pgstead_types::record::Record;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

#[derive(Clone)]
pub(crate) struct Throttle {
    app: App,
    turns: Arc<Mutex<Turns>>,
}

pub(crate) async fn wait_for_turn(State(throttle): State<Throttle>, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    match throttle.take_turn(&parts) {
        Some(Err(problem)) => return problem.into_response(),
        Some(Ok(wait)) if !wait.is_zero() => tokio::time::sleep(wait).await,
        Some(Ok(_)) | None => {}
    }
    next.run(Request::from_parts(parts, body)).await
}

impl Throttle {
    pub(crate) fn new(app: App) -> Self {
        Self { app, turns: Arc::default() }
    }

    /// Returns `None` for a request that is not counted.
    fn take_turn(&self, parts: &Parts) -> Option<Result<Duration, Problem>> {
        let (limits, record) = (self.app.access().rate_limits()?, self.app.record());
        let shown = Presented::of(bearer(parts)?);
        // The secret must match, or a stranger could use up a token's rate by its id. An admin must always be able to act.
        let token =
            record.tokens.by_id.get(&shown.id).filter(|token| token.accepts(&shown) && token.role < Role::Admin)?;
        let kind = counted_as(parts, &record)?;
        let turn = self.turns.lock().unwrap_or_else(PoisonError::into_inner).take(&limits, token.id, kind, Tick::now());
        Some(match turn {
            Turn::After(wait) => Ok(wait),
            Turn::Refused => Err(too_many(&token.name, &limits)),
        })
    }
}

fn counted_as(parts: &Parts, record: &Record) -> Option<RequestKind> {
    // Any client can send the header, so it counts only with a node's certificate.
    let node = parts.extensions.get::<Origin>().and_then(|origin| origin.node);
    if parts.headers.contains_key(FORWARDED) && node.is_some_and(|node| record.nodes.contains_key(&node)) {
        return None;
    }
    if parts.extensions.get::<&Route>()?.changes() {
        return Some(RequestKind::Change);
    }
    // A page makes several reads each second. Only its check of the token counts.
    parts.extensions.get::<FromConsole>().is_none().then_some(RequestKind::Read)
}

fn too_many(token: &str, limits: &RateLimits) -> Problem {
    let (requests, changes) = (limits.requests.per_second, limits.changes.per_second);
    let why = format!(
        "token {token} sends too many requests at once; a node answers {requests} per second for a token, and {changes} of \
         them may be changes. Nothing was done. Wait a second and repeat the request, or give each program its own token"
    );
    Problem::new(Code::RateLimited, why)
}
