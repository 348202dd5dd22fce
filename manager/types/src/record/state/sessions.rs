//! The part of a cluster's record that lets gateways keep sessions when a member stops serving them.

use super::member::is_false;
use crate::ids::{MemberId, OperationId};
use crate::position::Position;
use crate::routes::sessions::Continuity;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeptSessions {
    pub continuity: Continuity,
    /// The cluster was created with the format version for regions, so its default for `[gateway] reads` is `nearest`.
    #[serde(default, skip_serializing_if = "is_false")]
    pub reads_nearest: bool,
    /// The cluster revision that began the current phase of a planned change. Gateways repeat it in their reports.
    pub step: u64,
    /// The gateways hold each session's next transaction, because the leader is about to stop.
    #[serde(default, skip_serializing_if = "is_false")]
    pub parking: bool,
    /// A gateway reported sessions with `LISTEN` before the leader of the current switchover stopped.
    #[serde(default, skip_serializing_if = "is_false")]
    pub listeners: bool,
    /// The standbys that will be restarted, removed or taken out of the sync set once their sessions have moved away.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub vacating: BTreeSet<MemberId>,
    /// The switchover or restart that does not wait for open transactions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub without_patience: Option<OperationId>,
    /// During an election, the start of the old leader's shutdown checkpoint, if that leader stopped cleanly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shutdown_checkpoint: Option<Position>,
}
