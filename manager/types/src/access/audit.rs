//! The audit: who asked for a change, and the keys that make a request safe to repeat.

use crate::ids::{AccessTokenId, ClusterId};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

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

/// A request's `Idempotency-Key`, with a hash that tells a repetition from another request under the same key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RetryKey {
    pub key: String,
    pub request_sha256: String,
}

/// An entry of the audit that no other change of the record produces.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "change")]
pub enum AuditChange {
    /// Adds an event about an action outside the record.
    Note { kind: String, message: String, cluster: Option<ClusterId> },
}
