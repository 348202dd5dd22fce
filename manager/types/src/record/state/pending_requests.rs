//! What a cluster's record holds of operators' requests: switchovers, restarts, rollbacks, new settings and deletion.

use crate::ids::{ClusterId, MemberId, OperationId};
use crate::position::Epoch;
use crate::settings::Settings;
use crate::spec::ClusterSpec;
use crate::spec_values::memory::MemorySize;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// A planned change of leader.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Switchover {
    pub operation: OperationId,
    pub from: MemberId,
    pub to: MemberId,
    /// The epoch in which it was asked for. In any later one it is over, whoever leads.
    pub epoch: Epoch,
    /// False while the leader is still asked to checkpoint; true once it is to let go of clients and stop cleanly.
    pub draining: bool,
    /// Set when this switchover is the leader's part of a restart. Then `to` may be the leader itself.
    pub for_restart: bool,
}

/// Every member is restarted, standbys first, one at a time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Restart {
    pub operation: OperationId,
    /// Members still to be restarted.
    pub remaining: BTreeSet<MemberId>,
    /// The standby that is being restarted now.
    pub current: Option<MemberId>,
    /// The epoch that this restart has begun for a leader with nobody to hand over to.
    #[serde(default)]
    pub leader_restarted_in: Option<Epoch>,
}

/// Planned changes of leader that are not under way.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Planned {
    #[serde(default)]
    pub scheduled: Option<ScheduledSwitchover>,
    /// The last planned change that went as asked; what undoing goes back on.
    #[serde(default)]
    pub last: Option<PastSwitchover>,
    /// Every member is restarted in the next maintenance window, by this operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<OperationId>,
}

/// A switchover that begins by itself at some time of day. The time decides when, and never whether it is safe.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ScheduledSwitchover {
    pub operation: OperationId,
    /// The closest standby at that time if absent.
    pub to: Option<MemberId>,
    pub not_before: WallTime,
    /// From here on it is too late, and said to be missed.
    pub not_after: WallTime,
}

/// A switchover that was done.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PastSwitchover {
    pub from: MemberId,
    pub to: MemberId,
    /// The epoch that it made.
    pub epoch: Epoch,
}

/// Whose place a cluster is to take.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TakesPlace {
    pub operation: OperationId,
    pub of: ClusterId,
    /// What the other one is called from then on.
    pub kept_as: String,
}

/// A cluster that takes no clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Aside {
    /// Who takes its place, or has taken it.
    pub to: ClusterId,
    /// The cluster's revision with which that began.
    pub revision: u64,
}

/// Settings that not every member has been started with yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Unproven {
    /// What they were when all members last ran with the same.
    pub before: Settings,
    /// The same of the spec's memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<MemorySize>,
    /// The revision of the cluster that has the present ones. An older report says nothing of them.
    pub revision: u64,
}

impl Unproven {
    /// What members ran with before.
    pub fn effective(&self, spec: &ClusterSpec) -> Settings {
        ClusterSpec { settings: self.before.clone(), memory: self.memory, ..spec.clone() }.effective_settings()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Deleted {
    /// The operation that deleted it, until every member is seen stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationId>,
    /// The operation that removes it when its time is over.
    pub removal: OperationId,
    /// By the clock of the node that was asked.
    pub until: WallTime,
    /// A controller counts it itself as well, so that a clock that is put forward removes nothing.
    pub keep_ms: u64,
}

impl Deleted {
    pub fn new(removal: OperationId, at: WallTime, keep: Duration) -> Self {
        let keep_ms = u64::try_from(keep.as_millis()).unwrap_or(u64::MAX);
        Self { operation: None, removal, until: at.plus(keep), keep_ms }
    }
    pub fn keep(&self) -> Duration {
        Duration::from_millis(self.keep_ms)
    }
}
