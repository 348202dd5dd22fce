//! One typed call between nodes. A [`Call`] is a constant beside the types of its request and its answer. [`Peers::ask`] sends it, and
//! [`Handlers::on`] answers it. Hosts of different builds call each other, so a path never changes and a body only gains fields.

use super::callers::{Caller, NOT_ITS_OWN};
use super::json_body::{self, Json};
use super::peers::{Lane, PeerAddress, PeerError, Peers};
use axum::extract::RawPathParams;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::StatusCode;
use pgstead_types::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::marker::PhantomData;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

/// The time limit of a call for an operator's request. It is longer than the API's own limit.
pub const FOR_OPERATOR: Duration = Duration::from_secs(65);
/// Another node's reason goes into logs, reports and errors.
const REASON_CHARS_MAX: usize = 4000;

/// A call with the request `Q` and the answer `A`. `()` travels as no body.
pub struct Call<Q, A> {
    pub route: Route,
    types: PhantomData<fn(Q) -> A>,
}

/// The part of a call that does not depend on its types.
pub struct Route {
    path: Cow<'static, str>,
    lane: Lane,
    time_max: Duration,
    round_trips: u32,
}

impl<Q, A> Call<Q, A> {
    /// A call on [`Lane::Api`].
    pub const fn new(path: &'static str, time_max: Duration) -> Self {
        let route = Route { path: Cow::Borrowed(path), lane: Lane::Api, time_max, round_trips: 0 };
        Self { route, types: PhantomData }
    }

    pub const fn on(mut self, lane: Lane) -> Self {
        self.route.lane = lane;
        self
    }

    /// Extends the time limit by this many of the measured round trips to the other node.
    pub const fn plus_round_trips(mut self, count: u32) -> Self {
        self.route.round_trips = count;
        self
    }

    /// Replaces the whole time limit.
    pub const fn within(mut self, time_max: Duration) -> Self {
        self.route.time_max = time_max;
        self.plus_round_trips(0)
    }

    /// Fills the first `{name}` that is left in the path.
    pub fn of(mut self, id: impl std::fmt::Display) -> Self {
        self.route.fill(&id);
        self
    }
}

impl Route {
    fn fill(&mut self, id: &dyn std::fmt::Display) {
        let around = self.path.split_once('{').and_then(|(before, rest)| Some((before, rest.split_once('}')?.1)));
        let (before, after) = around.expect("a call gets only the ids that its path names");
        self.path = format!("{before}{id}{after}").into();
    }
}

/// An answer that is not JSON, or that its caller decodes.
pub struct Raw(pub Vec<u8>);

pub trait Answer: Sized {
    fn write(self) -> Response;
    fn read(body: Bytes) -> serde_json::Result<Self>;
}

impl Answer for Raw {
    fn write(self) -> Response {
        self.0.into_response()
    }

    fn read(body: Bytes) -> serde_json::Result<Self> {
        Ok(Self(body.into()))
    }
}

impl<T: Serialize + DeserializeOwned> Answer for T {
    fn write(self) -> Response {
        if size_of::<T>() == 0 { StatusCode::NO_CONTENT.into_response() } else { Json(self).into_response() }
    }

    fn read(body: Bytes) -> serde_json::Result<Self> {
        serde_json::from_slice(or_null(&body))
    }
}

fn or_null(body: &[u8]) -> &[u8] {
    if body.is_empty() { b"null" } else { body }
}

/// A handler's refusal. A plain reason has the status 409.
#[derive(Debug)]
pub struct Declined {
    pub status: StatusCode,
    pub why: String,
}

impl Declined {
    pub fn not_found(why: impl ToString) -> Self {
        Self { status: StatusCode::NOT_FOUND, why: why.to_string() }
    }

    /// The same request may succeed later.
    pub fn unavailable(why: impl ToString) -> Self {
        Self { status: StatusCode::SERVICE_UNAVAILABLE, why: why.to_string() }
    }
}

impl From<String> for Declined {
    fn from(why: String) -> Self {
        Self { status: StatusCode::CONFLICT, why }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error(transparent)]
    Line(#[from] PeerError),
    #[error("{}", .0.why)]
    Declined(Declined),
    #[error("the answer cannot be read: {0}")]
    Unreadable(String),
}

impl CallError {
    /// The status with which the other node has declined. A build without the route answers 404.
    pub fn status(&self) -> Option<StatusCode> {
        match self {
            Self::Declined(declined) => Some(declined.status),
            Self::Line(_) | Self::Unreadable(_) => None,
        }
    }
}

fn unreadable(error: serde_json::Error) -> CallError {
    CallError::Unreadable(error.to_string())
}

impl Peers {
    pub async fn ask<Q: Serialize, A: Answer>(
        &self,
        to: &PeerAddress,
        call: Call<Q, A>,
        request: &Q,
    ) -> Result<A, CallError> {
        let body = if size_of::<Q>() == 0 { Vec::new() } else { serde_json::to_vec(request).map_err(unreadable)? };
        A::read(self.post(to, call.route, body).await?).map_err(unreadable)
    }

    /// Sends a body as it is, and returns the body of a successful answer.
    pub async fn post(&self, to: &PeerAddress, route: Route, body: Vec<u8>) -> Result<Bytes, CallError> {
        let limit = self.with_round_trips(route.time_max, route.round_trips, to.node);
        body_of(self.post_json(to, route.lane, &route.path, body, limit).await?)
    }
}

fn body_of(answer: http::Response<Bytes>) -> Result<Bytes, CallError> {
    let (status, body) = (answer.status(), answer.into_body());
    let why = match status.is_success() {
        true => return Ok(body),
        false if body.is_empty() => format!("it answered {status}"),
        false => String::from_utf8_lossy(&body).chars().take(REASON_CHARS_MAX).collect(),
    };
    Err(CallError::Declined(Declined { status, why }))
}

/// What a handler knows of a request besides its body.
pub struct Incoming {
    /// The host whose key the connection has proved.
    pub caller: NodeId,
    ids: RawPathParams,
}

impl Incoming {
    /// The value of `{name}` in the path.
    pub fn id<T: FromStr>(&self, name: &str) -> Result<T, Declined> {
        let id = self.ids.iter().find(|(key, _)| *key == name).and_then(|(_, text)| text.parse().ok());
        id.ok_or_else(|| Declined { status: StatusCode::BAD_REQUEST, why: format!("the path has no valid {name}") })
    }

    /// Refuses every caller but this node.
    pub fn only_from(&self, node: Option<NodeId>) -> Result<(), Declined> {
        let forbidden = || Declined { status: StatusCode::FORBIDDEN, why: NOT_ITS_OWN.to_string() };
        (node == Some(self.caller)).then_some(()).ok_or_else(forbidden)
    }
}

type Answering = BoxFuture<'static, Result<Response, Declined>>;
type Handler = Arc<dyn Fn(Incoming, &[u8]) -> serde_json::Result<Answering> + Send + Sync>;

/// The handlers of calls, which share the state `S`. Their router needs a middleware of `callers` around it.
pub struct Handlers<S> {
    pub router: Router,
    state: Arc<S>,
}

impl<S: Send + Sync + 'static> Handlers<S> {
    pub fn new(state: Arc<S>) -> Self {
        Self { router: Router::new(), state }
    }

    pub fn on<Q, A, F>(
        self,
        call: Call<Q, A>,
        handler: impl Fn(Arc<S>, Incoming, Q) -> F + Send + Sync + 'static,
    ) -> Self
    where
        Q: DeserializeOwned + 'static,
        A: Answer + 'static,
        F: Future<Output = Result<A, Declined>> + Send + 'static,
    {
        let state = self.state.clone();
        let handler: Handler = Arc::new(move |incoming: Incoming, body: &[u8]| {
            let answering = handler(state.clone(), incoming, serde_json::from_slice(body)?);
            Ok(async move { answering.await.map(A::write) }.boxed())
        });
        Self { router: add(self.router, &call.route.path, handler), state: self.state }
    }
}

/// Not generic, so that axum's extractors are compiled once for all calls.
fn add(router: Router, path: &str, handler: Handler) -> Router {
    let serve = move |Extension(Caller(caller)): Extension<Caller>, ids: RawPathParams, body: Bytes| async move {
        let answering = match handler(Incoming { caller, ids }, or_null(&body)) {
            Ok(answering) => answering,
            Err(error) => return json_body::refusal(&error),
        };
        answering.await.unwrap_or_else(|Declined { status, why }| (status, why).into_response())
    };
    router.route(path, axum::routing::post(serve))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::service::Service;
    use hyper_util::service::TowerToHyperService;

    const ADD: Call<u32, u32> = Call::new("/sums/{first}/{second}", FOR_OPERATOR);
    const NOTHING: Call<(), ()> = Call::new("/nothing", FOR_OPERATOR);

    async fn send(caller: u128, path: &str, body: &'static str) -> http::Response<Bytes> {
        let router = Handlers::new(Arc::new(100_u32))
            .on(NOTHING, |_, _, ()| async { Ok(()) })
            .on(ADD, |held, call, third| async move {
                call.only_from(Some(NodeId::from_u128(1)))?;
                Ok(*held + call.id::<u32>("first")? + call.id::<u32>("second")? + third)
            })
            .router;
        let request = http::Request::post(path).extension(Caller(NodeId::from_u128(caller)));
        let request = request.body(axum::body::Body::from(body)).unwrap();
        let (head, body) = TowerToHyperService::new(router).call(request).await.unwrap().into_parts();
        http::Response::from_parts(head, axum::body::to_bytes(body, 1024).await.unwrap())
    }

    #[tokio::test]
    async fn a_handler_gets_the_ids_and_the_body_and_checks_its_caller() {
        let path = ADD.of(1).of(2).route.path;
        assert_eq!(path, "/sums/1/2");
        assert_eq!(<u32 as Answer>::read(body_of(send(1, &path, "3").await).unwrap()).unwrap(), 106);
        let declined = [
            (2, "/sums/1/2", "3", 403, NOT_ITS_OWN),
            (1, "/sums/1/two", "3", 400, "the path has no valid second"),
            (1, "/sums/1/2", "[3]", 422, "the body cannot be read"),
            (1, "/other", "3", 404, "it answered 404"),
        ];
        for (caller, path, body, status, why) in declined {
            let error = body_of(send(caller, path, body).await).unwrap_err();
            assert_eq!(error.status().map(|status| status.as_u16()), Some(status), "{path}");
            assert!(error.to_string().starts_with(why), "{error}");
        }
    }

    #[tokio::test]
    async fn nothing_travels_as_no_body_as_earlier_builds_send_it() {
        let answer = send(1, "/nothing", "").await;
        assert_eq!((answer.status(), answer.body().len()), (StatusCode::NO_CONTENT, 0));
        <() as Answer>::read(answer.into_body()).unwrap();
    }
}
