//! Refuses input that a route does not take, before the route acts. A caller who guesses `?dry_run=true` must not get the real change.
//!
//! The API's description says what each route takes, so a new route is covered automatically. The fields of a body are checked by its
//! type, which denies unknown ones.

use crate::extract::too_large;
use crate::inputs::{INPUTS, Takes};
use crate::problem::{Code, Problem};
use axum::body::Body;
use axum::extract::{MatchedPath, Query, Request};
use axum::middleware::Next;
use axum::response::Response;
use http::request::Parts;
use http::{Method, header};
use serde_json::Value;

impl Takes {
    fn check_query(&self, parts: &Parts) -> Result<(), Problem> {
        let malformed = |why: String| Problem::new(Code::Malformed, format!("{why}; nothing was done"));
        let Query(given) = Query::<Vec<(String, String)>>::try_from_uri(&parts.uri)
            .map_err(|_| malformed("the parameters cannot be read".to_string()))?;
        let Some((unknown, _)) = given.iter().find(|(name, _)| !self.query.contains(name)) else { return Ok(()) };
        let unknown: String = unknown.chars().take(80).collect();
        let known = if self.query.is_empty() { "none".to_string() } else { self.query.join(", ") };
        Err(malformed(format!("unknown parameter `{unknown}`; this route takes these parameters: {known}")))
    }

    /// A condition that is ignored protects no change.
    fn check_condition(&self, parts: &Parts) -> Result<(), Problem> {
        let has_condition = parts.headers.get(header::IF_MATCH).is_some_and(|value| value != "*");
        if has_condition && !self.if_match && !parts.method.is_safe() {
            let why = "this route cannot honour If-Match; nothing was done. Send the request without that header";
            return Err(Problem::new(Code::Malformed, why));
        }
        Ok(())
    }

    fn check_body(&self, body: &[u8]) -> Result<(), Problem> {
        // Some HTTP clients send an empty object or `null` with every POST.
        let is_empty = |body: Value| body.is_null() || body.as_object().is_some_and(serde_json::Map::is_empty);
        let why = match (self.body, body.trim_ascii()) {
            // serde would read a list as the fields of a struct, in their order.
            (true, [b'[', ..]) => "the body is a list; expected one JSON object",
            (true, _) | (false, []) => return Ok(()),
            (false, text) if serde_json::from_slice(text).is_ok_and(is_empty) => return Ok(()),
            (false, _) => "this route takes no body and would ignore its fields; nothing was done. Send no body",
        };
        Err(Problem::new(Code::Invalid, why))
    }
}

pub async fn refuse(request: Request, next: Next) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    // `whole_body` has read it already, and has enforced the limit.
    let body = axum::body::to_bytes(body, usize::MAX).await.map_err(|_| too_large())?;
    let has_input = parts.uri.query().is_some() || parts.headers.contains_key(header::IF_MATCH) || !body.is_empty();
    if has_input && let Some(takes) = route_of(&parts) {
        takes.check_query(&parts)?;
        takes.check_condition(&parts)?;
        takes.check_body(&body)?;
    }
    Ok(next.run(Request::from_parts(parts, Body::from(body))).await)
}

/// The statuses with which the request's route reports success. It is empty for a method that the path does not have.
pub(crate) fn successes(parts: &Parts) -> &'static [u16] {
    route_of(parts).map(|takes| takes.successes.as_slice()).unwrap_or_default()
}

/// `None` for a method that the path does not have. The router answers that.
fn route_of(parts: &Parts) -> Option<&'static Takes> {
    let method = if parts.method == Method::HEAD { "get".to_string() } else { parts.method.as_str().to_lowercase() };
    INPUTS.routes.get(&(method, parts.extensions.get::<MatchedPath>()?.as_str().to_string()))
}
