//! Reads a request's `Idempotency-Key`, lets requests with the same key run one at a time, and answers a repeated request.

use crate::problem::{Code, Problem};
use crate::retry_headers::{KEY, KEY_BYTES_MAX, REPLAYED};
use crate::view::AcceptedView;
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::{HeaderValue, StatusCode, header};
use pgstead_types::AccessTokenId;
use pgstead_types::access::retries::{KeptAnswer, Progress, RetryKey, request_sha256};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tokio::sync::OwnedMutexGuard;

/// Returns the request's key and the request's hash.
pub(super) fn key_of(parts: &Parts, body: &[u8]) -> Result<Option<(String, String)>, Problem> {
    let Some(value) = parts.headers.get(KEY) else { return Ok(None) };
    let key = value.to_str().unwrap_or_default();
    let is_single = parts.headers.get_all(KEY).iter().count() == 1;
    if !is_single || !(1..=KEY_BYTES_MAX).contains(&key.len()) || !key.bytes().all(|byte| byte.is_ascii_graphic()) {
        let why = format!(
            "the Idempotency-Key cannot be used; nothing was done. Send one key of 1 to {KEY_BYTES_MAX} ASCII characters \
             without spaces, such as a UUID"
        );
        return Err(Problem::new(Code::Malformed, why));
    }
    let target = parts.uri.path_and_query().map_or("", |target| target.as_str());
    let condition = parts.headers.get(header::IF_MATCH).map(HeaderValue::as_bytes).unwrap_or_default();
    let hash = request_sha256(&[parts.method.as_str().as_bytes(), target.as_bytes(), condition, body]);
    Ok(Some((key.to_string(), hash)))
}

type Turn = tokio::sync::Mutex<()>;
type Running = BTreeMap<(Option<AccessTokenId>, String), Weak<Turn>>;

/// One lock for each key whose request is running on this node.
#[derive(Clone, Default)]
pub(super) struct Turns(Arc<Mutex<Running>>);

impl Turns {
    pub(super) async fn take(&self, token: Option<AccessTokenId>, key: &str) -> OwnedMutexGuard<()> {
        let turn = {
            let mut running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            running.retain(|_, turn| turn.strong_count() > 0);
            let held = running.entry((token, key.to_string())).or_default();
            let turn = held.upgrade().unwrap_or_default();
            *held = Arc::downgrade(&turn);
            turn
        };
        turn.lock_owned().await
    }
}

/// The answer to a request whose key is in the record. `None` if the request must continue the action that the first one began.
pub(super) fn answer(kept: &RetryKey, request_sha256: &str) -> Option<Response> {
    if kept.request_sha256 != request_sha256 {
        let why = "this Idempotency-Key was used for another request; nothing was done. A repetition needs the same method, \
                   path, parameters, If-Match and body. Use a new key for a new request";
        return Some(Problem::new(Code::KeyReused, why).into_response());
    }
    let mut answer = match &kept.progress {
        Progress::Begun | Progress::Failed => return None,
        Progress::Done { answer: Some(answer) } => replay(answer),
        Progress::Done { answer: None } => {
            let why = "this request was carried out already, and was not carried out again. Its answer is not kept. If it \
                       made a token, the secret cannot be shown again: revoke or rotate that token. `pgstead events` shows \
                       the change";
            Problem::new(Code::AlreadyDone, why).into_response()
        }
    };
    answer.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
    Some(answer)
}

fn replay(kept: &KeptAnswer) -> Response {
    let status = StatusCode::from_u16(kept.status).unwrap_or(StatusCode::OK);
    if kept.body.is_empty() {
        return status.into_response();
    }
    let mut answer = (status, [(header::CONTENT_TYPE, "application/json")], kept.body.clone()).into_response();
    if status == StatusCode::ACCEPTED
        && let Ok(accepted) = serde_json::from_str::<AcceptedView>(&kept.body)
        && let Ok(location) = HeaderValue::try_from(format!("/v1/operations/{}", accepted.operation))
    {
        answer.headers_mut().insert(header::LOCATION, location);
    }
    answer
}
