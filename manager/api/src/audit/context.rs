//! The changing request for which the current task works. Every Raft entry that the task proposes gets the request's sender and key.
//!
//! An entry also carries the answer that the request is going to get. A repeated request then gets that answer even if the controller
//! dies right after the commit.

use crate::view::AcceptedView;
use pgstead_types::access::audit::Requester;
use pgstead_types::access::retries::{ANSWER_BYTES_MAX, KeptAnswer, Progress, RetryKey};
use pgstead_types::record::{ACCESS, ClusterChange, Command, Record};
use pgstead_types::{ClusterId, OperationId};
use serde::Serialize;
use serde_json::Value;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use uuid::Uuid;

/// An answer is never kept if it has a text in a field whose name ends in one of these words.
const SECRET_WORDS: [&str; 5] = ["token", "secret", "password", "key_pem", "recovery_key"];

tokio::task_local! {
    static CURRENT: Option<Arc<Context>>;
}

pub(crate) struct Context {
    pub(crate) by: Requester,
    /// The request's `Idempotency-Key` and its hash.
    pub(crate) key: Option<(String, String)>,
    /// Identifies this run of the request.
    pub(crate) attempt: Uuid,
    /// The route's statuses for success.
    successes: &'static [u16],
    state: Mutex<State>,
}

pub(crate) struct State {
    /// The progress that the next entry records.
    pub(crate) progress: Progress,
    pub(crate) has_proposed: bool,
}

impl Context {
    pub(crate) fn new(
        by: Requester,
        key: Option<(String, String)>,
        attempt: Uuid,
        successes: &'static [u16],
    ) -> Arc<Self> {
        let state = Mutex::new(State { progress: Progress::Done { answer: None }, has_proposed: false });
        Arc::new(Self { by, key, attempt, successes, state })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn run<F: Future>(self: &Arc<Self>, work: F) -> F::Output {
        CURRENT.scope(Some(Arc::clone(self)), work).await
    }

    /// The answer that follows from a command alone.
    fn answer_to(&self, command: &Command) -> Option<KeptAnswer> {
        if self.successes == [204] {
            return Some(KeptAnswer { status: 204, body: String::new() });
        }
        let (operation, cluster) = operation_of(command).filter(|_| self.successes.contains(&202))?;
        keepable(202, &serde_json::to_vec(&AcceptedView { operation, cluster, warnings: Vec::new() }).ok()?)
    }
}

fn current() -> Option<Arc<Context>> {
    CURRENT.try_with(Clone::clone).ok().flatten()
}

/// Lets `work` propose in the name of the current request after it has moved to another task.
pub fn carried<F: Future>(work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(current(), work)
}

/// Lets `work` propose in the name of a sender whose request did not come through the public API.
pub async fn on_behalf_of<F: Future>(by: Requester, work: F) -> F::Output {
    Context::new(by, None, Uuid::now_v7(), &[]).run(work).await
}

/// Adds the current request's sender and key to a command. Without a request, and while an older build may have to read the entry, the
/// command is returned unchanged.
pub fn attributed(command: Command, record: &Record) -> Command {
    let is_new_kind = matches!(command, Command::Access { .. } | Command::Audit { .. } | Command::Trust { .. });
    let is_wanted = (record.has_format(ACCESS) || is_new_kind) && !matches!(command, Command::Requested { .. });
    let Some(context) = current().filter(|_| is_wanted) else { return command };
    let progress = {
        let mut state = context.state();
        state.has_proposed = true;
        state.progress.clone()
    };
    let retry = context.key.clone().map(|(key, request_sha256)| {
        let progress = match progress {
            Progress::Done { answer: None } => Progress::Done { answer: context.answer_to(&command) },
            known => known,
        };
        RetryKey { key, request_sha256, attempt: context.attempt, progress }
    });
    Command::Requested { by: context.by.clone(), retry, command: Box::new(command) }
}

/// Announces the answer that the request gets if its next entry is applied. A route needs this unless it answers 204, or 202 with the
/// entry's operation and cluster.
pub fn will_answer(status: u16, body: &impl Serialize) {
    let Some(context) = current() else { return };
    let mut state = context.state();
    if let Progress::Done { answer } = &mut state.progress {
        *answer = serde_json::to_vec(body).ok().and_then(|body| keepable(status, &body));
    }
}

/// Announces the answer 202 for this operation. See [`will_answer`].
pub fn will_accept(operation: OperationId, cluster: ClusterId) {
    will_answer(202, &AcceptedView { operation, cluster, warnings: Vec::new() });
}

/// The id for a snapshot or a backup job whose request names none. A repetition of the request gets the same id.
pub(crate) fn job_id() -> Uuid {
    current().map_or_else(Uuid::now_v7, |context| context.attempt)
}

/// Returns `None` if the record must not keep this answer.
pub(crate) fn keepable(status: u16, body: &[u8]) -> Option<KeptAnswer> {
    let is_harmless = body.len() <= ANSWER_BYTES_MAX
        && (body.is_empty() || serde_json::from_slice::<Value>(body).is_ok_and(|json| !has_secret(&json)));
    is_harmless.then(|| KeptAnswer { status, body: String::from_utf8_lossy(body).into_owned() })
}

fn has_secret(json: &Value) -> bool {
    match json {
        Value::Object(fields) => fields.iter().any(|(name, field)| {
            has_secret(field) || field.is_string() && SECRET_WORDS.iter().any(|word| name.ends_with(word))
        }),
        Value::Array(items) => items.iter().any(has_secret),
        _ => false,
    }
}

fn operation_of(command: &Command) -> Option<(OperationId, ClusterId)> {
    match command {
        Command::CreateCluster { cluster, .. }
        | Command::ImportByLink { cluster, .. }
        | Command::ForkCluster { cluster, .. } => Some((cluster.operation, cluster.id)),
        Command::RollBackCluster { takes_place, .. } => Some((takes_place.operation, takes_place.of)),
        Command::ChangeCluster { cluster, change, .. } => match change {
            ClusterChange::ScheduleSwitchover { scheduled } => Some((scheduled.operation, *cluster)),
            ClusterChange::UpdateSpec { operation, .. }
            | ClusterChange::ChangeMembers { operation, .. }
            | ClusterChange::ChangeSettings { operation, .. }
            | ClusterChange::PlanRestart { operation }
            | ClusterChange::RequestRestart { operation }
            | ClusterChange::SkipPatience { operation }
            | ClusterChange::MoveMember { operation, .. }
            | ClusterChange::AlsoMoveMember { operation, .. }
            | ClusterChange::Extra { step: pgstead_types::record::ExtraStep::TakeOver { operation, .. } }
            | ClusterChange::ByHand { step: pgstead_types::record::ByHandStep::Request { operation, .. }, .. }
            | ClusterChange::ReplaceMember { operation, .. }
            | ClusterChange::CancelMove { operation, .. }
            | ClusterChange::RequestSwitchover { operation, .. }
            | ClusterChange::ChooseLeader { operation, .. }
            | ClusterChange::ResumeHome { operation, .. }
            | ClusterChange::CancelSwitchover { operation }
            | ClusterChange::ForceEpoch { operation, .. }
            | ClusterChange::RequestDelete { operation }
            | ClusterChange::DeleteForNow { operation, .. }
            | ClusterChange::Undelete { operation }
            | ClusterChange::TakeBackPlace { operation, .. } => Some((*operation, *cluster)),
            _ => None,
        },
        _ => None,
    }
}
