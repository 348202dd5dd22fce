//! Why the record refuses a command.

use crate::position::Epoch;
use serde::{Deserialize, Serialize};

/// The reason why a command did not apply. A refusal is a normal answer, and leaves the record unchanged.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case", tag = "refusal")]
pub enum Refusal {
    #[error(
        "the cluster is at revision {found}, not {expected}: it changed meanwhile; check its state before you try \
         again"
    )]
    StaleRevision { expected: u64, found: u64 },
    #[error("the cluster's epoch is {found}, but this request was for epoch {asked}")]
    StaleEpoch { asked: Epoch, found: Epoch },
    #[error("no {what} {id}")]
    NotFound { what: String, id: String },
    #[error("{what} {name:?} exists already; choose another name")]
    Exists { what: String, name: String },
    #[error("the join token is {why}; make a new one with `pgstead token create`")]
    BadToken { why: String },
    #[error("{why}")]
    Conflict { why: String },
    /// A project's quota does not allow the request.
    #[error("{why}")]
    OverQuota { why: String },
}

pub(super) fn conflict(why: impl Into<String>) -> Refusal {
    Refusal::Conflict { why: why.into() }
}

pub(super) fn not_found(what: &str, id: impl ToString) -> Refusal {
    Refusal::NotFound { what: what.to_string(), id: id.to_string() }
}
