//! One request's way: to the nearest backend, and at most once more to the region that this backend names.

use super::headers::{self, LEADER_REGION, REPLAY, REPLAY_SOURCE};
use super::order::ReplayOrder;
use super::regions::{self, Destination};
use crate::http_backends::{Outgoing, full};
use crate::shared::Shared;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::upgrade::OnUpgrade;
use pgstead_types::WallTime;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// Applications for Fly.io expect that bodies up to this size can be replayed.
const KEPT_BODY_BYTES_MAX: usize = 1 << 20;
const KEPT_BODY_DEADLINE: Duration = Duration::from_secs(60);
/// From the start of a request to the head of its answer, including an upload.
const ANSWER_DEADLINE: Duration = Duration::from_secs(600);

/// The gateway's own answer.
type Failure = (StatusCode, String);

pub struct Exchange {
    pub shared: Arc<Shared>,
    pub name: String,
    pub from: IpAddr,
    /// Both connections, after a backend has switched protocols.
    pub upgraded: Mutex<Option<(OnUpgrade, OnUpgrade)>>,
}

/// A backend's answer, with the backend's address and region.
struct Answered {
    backend: SocketAddr,
    region: String,
    response: Response<Incoming>,
}

impl Exchange {
    pub async fn answer(&self, mut request: Request<Incoming>) -> Response<Outgoing> {
        let client = request.extensions_mut().remove::<OnUpgrade>();
        match self.pass_on(request).await {
            Ok(mut response) => {
                let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
                if let Some(client) = client.filter(|_| is_upgrade) {
                    let both = (client, hyper::upgrade::on(&mut response));
                    *self.upgraded.lock().unwrap_or_else(PoisonError::into_inner) = Some(both);
                }
                headers::drop_hop_by_hop(response.headers_mut(), is_upgrade);
                *response.version_mut() = http::Version::HTTP_11;
                response.map(Outgoing::from)
            }
            Err((status, why)) => {
                tracing::debug!(replay = self.name, %status, ?why, "answered an HTTP request with an error");
                let mut response = Response::new(full(format!("pgstead: {why}\n")));
                *response.status_mut() = status;
                let headers = response.headers_mut();
                headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
                headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
                response
            }
        }
    }

    async fn pass_on(&self, request: Request<Incoming>) -> Result<Response<Incoming>, Failure> {
        let (mut head, body) = request.into_parts();
        if head.method == Method::CONNECT {
            return Err((StatusCode::METHOD_NOT_ALLOWED, "this port opens no tunnels".to_string()));
        }
        if headers::has_passed(&head.headers, &self.name) {
            let why =
                format!("the request has passed the replay {} before; a backend must not be its own port", self.name);
            return Err((StatusCode::LOOP_DETECTED, why));
        }
        headers::prepare(&mut head, &self.name, self.from);
        let (body, _share) = self.keep_body(body).await?;
        let kept = body.rest.is_none().then(|| body.read.clone());
        let to = if kept.is_some() { Destination::Nearest } else { Destination::Leader };
        let first = self.send(&head, body, &to).await?;
        let Some(asked) = first.response.headers().get(REPLAY) else { return Ok(first.response) };
        let order = ReplayOrder::parse(asked.as_bytes()).map_err(bad_gateway)?;
        let Some(kept) = kept else {
            let why = "a backend asked for a replay, but the gateway could not keep the body, and had chosen the leader's region";
            return Err(bad_gateway(why));
        };
        let source = order.source(first.backend, &first.region, WallTime::now());
        head.headers.insert(REPLAY_SOURCE, HeaderValue::from_str(&source).map_err(bad_gateway)?);
        let to = Destination::Named { regions: order.regions, without: order.elsewhere.then_some(first.backend) };
        drop(first);
        let second = self.send(&head, full(kept), &to).await?;
        if second.response.headers().contains_key(REPLAY) {
            let why =
                format!("the backend in {} asked for a second replay; a request is replayed only once", second.region);
            return Err((StatusCode::LOOP_DETECTED, why));
        }
        Ok(second.response)
    }

    /// Reads the whole body if it is small enough to be sent twice. The permit counts its memory.
    async fn keep_body(&self, mut body: Incoming) -> Result<(Outgoing, Option<OwnedSemaphorePermit>), Failure> {
        if body.is_end_stream() {
            return Ok((full(Bytes::new()), None));
        }
        let size = body.size_hint().exact().map_or(Ok(KEPT_BODY_BYTES_MAX), usize::try_from);
        let size = size.ok().filter(|size| *size <= KEPT_BODY_BYTES_MAX).and_then(|size| u32::try_from(size).ok());
        let budget = self.shared.http_backends.kept_bytes.clone();
        let Some(share) = size.and_then(|size| budget.try_acquire_many_owned(size).ok()) else {
            return Ok((body.into(), None));
        };
        let mut read = Vec::new();
        let reading = async {
            while read.len() <= KEPT_BODY_BYTES_MAX {
                let Some(frame) = body.frame().await else { return Ok(true) };
                read.extend_from_slice(frame?.data_ref().map_or(&[][..], |data| data));
            }
            Ok::<_, hyper::Error>(false)
        };
        match tokio::time::timeout(KEPT_BODY_DEADLINE, reading).await {
            Ok(Ok(is_whole)) => Ok((Outgoing { read: read.into(), rest: (!is_whole).then_some(body) }, Some(share))),
            Ok(Err(_)) => Err((StatusCode::BAD_REQUEST, "the request's body is incomplete".to_string())),
            Err(_) => Err((StatusCode::REQUEST_TIMEOUT, "the request's body took longer than 60 s".to_string())),
        }
    }

    /// Reads the routes again, because the leader may have changed since the first backend got the request.
    async fn send(&self, head: &Parts, body: Outgoing, to: &Destination) -> Result<Answered, Failure> {
        let network = self.shared.routes.borrow().network.clone();
        let gone = || (StatusCode::SERVICE_UNAVAILABLE, format!("the replay {} was removed", self.name));
        let replay = network.directory.settings.replays.get(&self.name).ok_or_else(gone)?;
        let groups = regions::rank(&network, replay, to).map_err(bad_gateway)?;
        let mut request = Request::from_parts(head.clone(), body);
        if let Some(region) = regions::of_leader(&network, replay).and_then(|name| HeaderValue::from_str(name).ok()) {
            request.headers_mut().insert(LEADER_REGION, region);
        }
        let addresses: Vec<&[SocketAddr]> = groups.iter().map(|(_, backends)| &backends[..]).collect();
        let sent = tokio::time::timeout(ANSWER_DEADLINE, self.shared.http_backends.send(&addresses, request)).await;
        let late = |_| (StatusCode::GATEWAY_TIMEOUT, "the backend has not answered within 10 minutes".to_string());
        let (backend, response) = sent.map_err(late)?.map_err(bad_gateway)?;
        let region =
            groups.iter().find(|(_, backends)| backends.contains(&backend)).map(|(region, _)| region.to_string());
        Ok(Answered { backend, region: region.unwrap_or_default(), response })
    }
}

fn bad_gateway(why: impl ToString) -> Failure {
    (StatusCode::BAD_GATEWAY, why.to_string())
}
