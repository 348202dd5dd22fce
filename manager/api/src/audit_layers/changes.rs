//! Runs a changing request so that it is audited, and so that it takes effect once for each `Idempotency-Key`.
//!
//! A change of the record carries its sender and key in its own Raft entry. An action outside the record gets one entry before it and one
//! after it.

use super::repeats::{self, Turns};
use super::subject;
use crate::app::App;
use crate::audit::context::{Context, keepable};
use crate::audit::sender::requester;
use crate::backend::Rejected;
use crate::caller::Caller;
use crate::extract::too_large;
use crate::masking::masked_path;
use crate::problem::{Code, Problem};
use crate::routing::{Effect, Route};
use crate::unknown_input;
use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::StatusCode;
use http::request::Parts;
use pgstead_types::access::audit::{Action, AuditChange, DeferredEvent};
use pgstead_types::access::retries::{Progress, RetryKey};
use pgstead_types::record::{ACCESS, EventRecord};
use pgstead_types::{ClusterId, EventKind, WallTime, older_messages};
use serde_json::Value;
use std::sync::Arc;
use tracing::Instrument;
use uuid::Uuid;

/// The state of this middleware on one node.
#[derive(Clone)]
pub(crate) struct Changes {
    app: App,
    turns: Turns,
}

impl Changes {
    pub(crate) fn new(app: App) -> Self {
        Self { app, turns: Turns::default() }
    }
}

pub(crate) async fn run(
    State(changes): State<Changes>,
    Extension(route): Extension<&'static Route>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    if !route.changes() {
        return Ok(next.run(request).await);
    }
    let (parts, body) = request.into_parts();
    // `whole_body` has read it already, and has enforced the limit.
    let body = axum::body::to_bytes(body, usize::MAX).await.map_err(|_| too_large())?;
    let fields: Value = serde_json::from_slice(&body).unwrap_or_default();
    let successes = unknown_input::successes(&parts);
    let (app, by) = (changes.app, requester(&parts));
    let is_audited = app.record().has_format(ACCESS);
    // A dry run changes nothing, so its answer is not kept.
    let takes_key = is_audited && by.token.is_some() && fields["dry_run"] != true;
    let key = repeats::key_of(&parts, &body)?.filter(|_| takes_key);
    let (mut turn, mut attempt) = (None, Uuid::now_v7());
    if let Some((key, hash)) = &key {
        turn = Some(changes.turns.take(by.token, key).await);
        if let Some(kept) = app.record().retries.get(by.token, key) {
            match repeats::answer(kept, hash) {
                Some(answer) => return Ok(answer),
                None => attempt = kept.attempt,
            }
        }
    }
    let run = Run { app, context: Context::new(by, key, attempt, successes) };
    let work = async move {
        let _turn = turn;
        let answer = match route.effect {
            Effect::Outside(action) | Effect::Job(action) if is_audited => {
                let given = fields["id"].as_str().and_then(|id| id.parse::<Uuid>().ok());
                let job = matches!(route.effect, Effect::Job(_)).then(|| given.unwrap_or(attempt).to_string());
                let text = subject::describe(action, route.path, &parts.uri, &fields);
                let object = subject::object(route.path, &parts.uri, &fields);
                let action = Action { name: action.to_string(), object, job, result: "requested".to_string() };
                run.act_outside(text, action, parts, body, next).await
            }
            _ => run.change_record(parts, body, next).await,
        };
        run.answer_of_earlier_run().unwrap_or(answer)
    };
    // The work has its own task, so that its result is recorded even if the client disconnects or the request times out.
    match tokio::spawn(work.in_current_span()).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(answer) => Ok(answer),
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_)) => Err(Rejected::Unknown { why: "the daemon is stopping".into() }.into()),
    }
}

/// One run of a changing request.
struct Run {
    app: App,
    context: Arc<Context>,
}

impl Run {
    async fn change_record(&self, parts: Parts, body: Bytes, next: Next) -> Response {
        let (first_event, path) = (self.app.record().next_event, parts.uri.path().to_string());
        let text = subject::printable(&format!("{} {}", parts.method, masked_path(&path)));
        let (answer, body) = self.ask_route(parts, body, next).await;
        let record = self.app.record();
        if !answer.status().is_success() || !record.has_format(ACCESS) {
            return answer;
        }
        let has_event = record
            .events
            .iter()
            .rev()
            .take_while(|event| event.sequence >= first_event)
            .any(|event| event.by.as_ref() == Some(&self.context.by));
        let has_proposed = self.context.state().has_proposed;
        let kept = keepable(answer.status().as_u16(), &body);
        let is_kept = match self.recorded_key().map(|held| held.progress) {
            Some(Progress::Done { answer }) => kept.is_none() || answer == kept,
            _ => self.context.key.is_none(),
        };
        self.context.state().progress = Progress::Done { answer: kept };
        if has_proposed && !has_event {
            let cluster = subject::cluster_in(&path, &record);
            let text = subject::with_names(&text, cluster, &record);
            self.note_result(EventKind::ActionDone, format!("{text}: done"), cluster, None).await;
        } else if !is_kept && let Err(why) = self.record(AuditChange::KeepAnswer).await {
            tracing::info!(%why, "the answer is not recorded for a repetition of the request");
        }
        answer
    }

    async fn act_outside(&self, text: String, mut action: Action, parts: Parts, body: Bytes, next: Next) -> Response {
        let cluster = subject::cluster_of(parts.uri.path(), &*self.app).await;
        if let Some(refusal) = cluster.and_then(|cluster| self.refuse_foreign_snapshot(&parts, cluster)) {
            return refusal;
        }
        let text = subject::with_names(&text, cluster, &self.app.record());
        action.object = action.object.map(|object| subject::with_names(&object, cluster, &self.app.record()));
        let text = action.job.as_ref().map_or_else(|| text.clone(), |id| format!("{text}, id {id}"));
        let intent = format!("{text}: {}", action.result);
        self.context.state().progress = Progress::Begun;
        if !self.is_running(&action, cluster, &intent) {
            let note = AuditChange::Note {
                kind: EventKind::ActionBegan,
                message: intent,
                cluster,
                action: Some(action.clone()),
            };
            match self.record(note).await {
                Ok(()) => {}
                // The intent may be recorded, but the action has certainly not begun.
                Err(Rejected::Unknown { .. }) => {
                    return Problem::no_controller("the request could not be recorded for the audit").into_response();
                }
                Err(rejected) => return Problem::from(rejected).into_response(),
            }
        }
        let (answer, body) = self.ask_route(parts, body, next).await;
        let fields: Value = serde_json::from_slice(&body).unwrap_or_default();
        let (kind, result, progress) = match answer.status() {
            status if status.is_success() && fields.get("result").is_some_and(Value::is_null) => return answer,
            status if status.is_success() => {
                let kept = keepable(status.as_u16(), &body);
                // A job's answer may be too long to keep. A repeated request then asks the job again, by its id.
                let progress = if kept.is_none() && action.job.is_some() {
                    Progress::Begun
                } else {
                    Progress::Done { answer: kept }
                };
                let (kind, result) = match () {
                    () if fields["delivered"] == false => (EventKind::ActionFailed, "failed (not delivered)"),
                    () if fields["changed"] == false => (EventKind::ActionDone, "nothing to do"),
                    () => (EventKind::ActionDone, "done"),
                };
                (kind, result.to_string(), progress)
            }
            StatusCode::GATEWAY_TIMEOUT => {
                (EventKind::ActionFailed, "the outcome is unknown".to_string(), Progress::Begun)
            }
            // Only the code is recorded, because the text of an error may quote a statement or a value from the request.
            _ => (
                EventKind::ActionFailed,
                format!("failed ({})", fields["code"].as_str().unwrap_or("other")),
                Progress::Failed,
            ),
        };
        self.context.state().progress = progress;
        self.note_result(kind, format!("{text}: {result}"), cluster, Some(Action { result, ..action })).await;
        answer
    }

    /// A snapshot's path names no cluster, so its scope is still unchecked. The intent must not be recorded on another's cluster.
    fn refuse_foreign_snapshot(&self, parts: &Parts, cluster: ClusterId) -> Option<Response> {
        let asked = subject::snapshot_in(parts.uri.path())?;
        let caller = parts.extensions.get::<Caller>().filter(|caller| !caller.at(&self.app.record()).sees(cluster))?;
        let why = format!("cluster {cluster} is outside the scope of token {}", caller.name);
        let mut answer = Problem::not_found("snapshot", &asked).into_response();
        answer.extensions_mut().insert(caller.refused(why));
        Some(answer)
    }

    /// Whether this token's last event about a job is its intent. The request then only asks for the job's progress.
    fn is_running(&self, action: &Action, cluster: Option<ClusterId>, intent: &str) -> bool {
        let Some(job) = &action.job else { return false };
        let is_about_it = |event: &EventRecord| match event.data.as_ref().and_then(|data| data.action.as_ref()) {
            Some(held) => held.name == action.name && held.job == action.job,
            None => older_messages::is_about_job(&event.message, &action.name, job),
        };
        let (record, token) = (self.app.record(), self.context.by.token);
        let mut own = record.events.iter().rev().filter(|event| event.by.as_ref().is_some_and(|by| by.token == token));
        own.find(|event| event.cluster == cluster && is_about_it(event)).is_some_and(|event| event.message == intent)
    }

    /// Runs the route. Returns its answer, and the answer's body.
    async fn ask_route(&self, parts: Parts, body: Bytes, next: Next) -> (Response, Bytes) {
        let (parts, body) = self.context.run(next.run(Request::from_parts(parts, Body::from(body)))).await.into_parts();
        match axum::body::to_bytes(body, usize::MAX).await {
            Ok(body) => (Response::from_parts(parts, Body::from(body.clone())), body),
            Err(why) => (Problem::from(Rejected::Unknown { why: why.to_string() }).into_response(), Bytes::new()),
        }
    }

    async fn record(&self, change: AuditChange) -> Result<(), Rejected> {
        self.context.run(self.app.audit().record_audit(change)).await
    }

    /// The action has happened, so its result waits on this node's disk if the quorum is lost meanwhile.
    async fn note_result(&self, kind: EventKind, message: String, cluster: Option<ClusterId>, action: Option<Action>) {
        let note = AuditChange::Note { kind: kind.clone(), message: message.clone(), cluster, action: action.clone() };
        if self.record(note).await.is_err() {
            let (at, by) = (WallTime::now(), self.context.by.clone());
            self.app.audit().defer_event(DeferredEvent { at, kind, message, cluster, by, exposes: None, action }).await;
        }
    }

    fn recorded_key(&self) -> Option<RetryKey> {
        let (key, _) = self.context.key.as_ref()?;
        self.app.record().retries.get(self.context.by.token, key).cloned()
    }

    /// An earlier run's entry may be applied only while this run is under way, for example on a new controller. The record has then
    /// refused this run's entries.
    fn answer_of_earlier_run(&self) -> Option<Response> {
        let (_, hash) = self.context.key.as_ref()?;
        let kept = self.recorded_key().filter(|kept| kept.attempt != self.context.attempt)?;
        let why =
            "an earlier request with this Idempotency-Key has begun, and its outcome is unknown; repeat the request";
        Some(repeats::answer(&kept, hash).unwrap_or_else(|| Problem::new(Code::OutcomeUnknown, why).into_response()))
    }
}
