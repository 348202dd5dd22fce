//! The audit: who asked for a change, and the events about requests that change nothing in the record.

use super::changed_value::ChangedValue;
use crate::codes::EventKind;
use crate::ids::{AccessTokenId, ClusterId};
use crate::time::WallTime;
use crate::trust::lock_out::Fingerprint;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

pub use super::retries::RetryKey;

/// Password reads and refusals make one event in this time. Otherwise a script in a loop would flood the Raft log and the journal.
pub const QUIET_MS: u64 = 60_000;
/// Reads of logs and queries make one event in this time, because a page that stays open repeats them for days.
pub const POLLS_QUIET_MS: u64 = 3_600_000;

/// The sender of a request to the admin API.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Requester {
    /// The name of the token at the time of the request.
    pub name: String,
    /// `None` if no access token was used, as for a joining host or for root on a host.
    pub token: Option<AccessTokenId>,
    /// The address from which the request reached its first node.
    pub address: Option<IpAddr>,
    pub request_id: String,
}

/// The request that an event of the audit is about. It says nothing that the event's message does not say.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Action {
    /// Such as `drop database`. A refused request has its method and path here.
    pub name: String,
    /// The name or id of the action's object, apart from the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<String>,
    /// The id by which a repeated request follows the action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// Such as `requested`, `done` or `failed (invalid)`.
    pub result: String,
}

impl Action {
    pub fn refused(request_line: String) -> Self {
        Self { name: request_line, object: None, job: None, result: "refused".to_string() }
    }
}

/// An event that a node keeps on its disk until the record has it. The request was answered without waiting for a quorum.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeferredEvent {
    pub at: WallTime,
    pub kind: EventKind,
    pub message: String,
    pub cluster: Option<ClusterId>,
    pub by: Requester,
    /// The password that an exposed token has learned. The token or the password may change before the record has this event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exposes: Option<Fingerprint>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<Action>,
}

impl DeferredEvent {
    pub fn password_read(at: WallTime, cluster: ClusterId, role: &str, by: Requester) -> Self {
        let message = format!("the password of role {role} was read");
        Self { at, kind: EventKind::PasswordRead, message, cluster: Some(cluster), by, exposes: None, action: None }
    }

    pub fn password_exposed(at: WallTime, cluster: ClusterId, role: &str, by: Requester, mark: Fingerprint) -> Self {
        let message = format!("an exposed token supplied the password of role {role}");
        Self {
            at,
            kind: EventKind::PasswordExposed,
            message,
            cluster: Some(cluster),
            by,
            exposes: Some(mark),
            action: None,
        }
    }

    /// The method and the path of a refused request.
    pub fn request_line(&self) -> &str {
        self.action.as_ref().map_or("", |action| action.name.as_str())
    }

    /// Whether an earlier event makes this one unnecessary. The message of a password read names the role, so each role has its own event.
    pub fn repeats(
        &self,
        at: WallTime,
        kind: &EventKind,
        message: &str,
        cluster: Option<ClusterId>,
        by: &Requester,
    ) -> bool {
        let is_alike = *kind == self.kind && cluster == self.cluster && by.token == self.by.token;
        let is_near = at.0.abs_diff(self.at.0) < QUIET_MS;
        is_alike
            && match kind {
                EventKind::RequestRefused => is_near,
                EventKind::PasswordRead => is_near && message == self.message,
                EventKind::LogRead | EventKind::QueriesRead => {
                    at.0.abs_diff(self.at.0) < POLLS_QUIET_MS && message == self.message
                }
                _ => at == self.at && message == self.message,
            }
    }
}

/// An entry of the audit that no other change of the record produces.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "change")]
pub enum AuditChange {
    /// Adds an event about an action outside the record. The record ignores `action` before the format version
    /// [`crate::record::OPERATOR`], as older voters do.
    Note {
        kind: EventKind,
        message: String,
        cluster: Option<ClusterId>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        action: Option<Action>,
    },
    /// Adds an event about the rights that a command has granted in Postgres. It needs the format version [`crate::record::RIGHTS`].
    Granted { cluster: ClusterId, changes: Vec<ChangedValue> },
    /// Adds the events that have waited on a node's disk. Repetitions are left out, so a node may deliver an event twice.
    Deferred { events: Vec<DeferredEvent> },
    /// Adds no event. The surrounding [`crate::record::Command::Requested`] carries the answer that a repeated request gets.
    KeepAnswer,
}
