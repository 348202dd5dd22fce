//! Repeats a read that met a change of the controller.
//!
//! The controller moves without any fault, for example soon after its node has become a cluster's leader. For some milliseconds no node has
//! observations then, and a read would call a healthy cluster unknown.

use crate::app::App;
use crate::forward::{FORWARDED, ends_here};
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::{HeaderName, HeaderValue};
use pgstead_types::Tick;
use std::time::Duration;

/// Marks the answer to a forwarded read if the answering node was not the controller throughout.
const NOT_CONTROLLER: HeaderName = HeaderName::from_static("pgstead-not-controller");

/// How long a read waits for the next controller. A read that has already taken this long, such as a long poll, is not repeated.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(1);

pub(crate) async fn repeat_read(State(backend): State<App>, request: Request, next: Next) -> Response {
    if !request.method().is_safe() {
        return next.run(request).await;
    }
    let (begun, before, me) = (Tick::now(), backend.controller(), Some(backend.node()));
    if request.headers().contains_key(&FORWARDED) {
        let is_last_hop = ends_here(&request);
        let mut answer = next.run(request).await;
        if is_last_hop && (before != me || backend.controller() != me) {
            answer.headers_mut().insert(NOT_CONTROLLER, HeaderValue::from_static("true"));
        }
        return answer;
    }
    let (parts, body) = request.into_parts();
    let mut answer = next.clone().run(Request::from_parts(parts.clone(), body)).await;
    let is_marked = answer.headers_mut().remove(NOT_CONTROLLER).is_some();
    let met_change = is_marked || before.is_none() || backend.controller() != before;
    if met_change
        && Tick::now().since(begun) < CHANGE_TIME_MAX
        && backend.network().await_next_controller(before, CHANGE_TIME_MAX).await
    {
        drop(answer);
        // No read has a body.
        answer = next.run(Request::from_parts(parts, Body::empty())).await;
        answer.headers_mut().remove(NOT_CONTROLLER);
    }
    answer
}
