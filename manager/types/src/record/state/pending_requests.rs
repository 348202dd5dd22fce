//! Operators' requests that are stored in a cluster's record: switchovers, restarts, rollbacks, new settings and deletion.

use super::home::Home;
use super::minor_version::MinorVersion;
use crate::hooks::AnnouncedStop;
use crate::ids::{ClusterId, MemberId, OperationId};
use crate::position::Epoch;
use crate::settings::Settings;
use crate::spec::{ClusterSpec, Destination, Environment};
use crate::spec_values::memory::MemorySize;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A planned change of leader.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Switchover {
    pub operation: OperationId,
    pub from: MemberId,
    pub to: MemberId,
    /// The epoch in which the switchover was requested. It ends in any later epoch, whichever member leads then.
    pub epoch: Epoch,
    /// False while the leader runs its checkpoint. True once it must disconnect its clients and stop cleanly.
    pub draining: bool,
    /// True if this switchover serves to restart the leader in a rolling restart. The target `to` may then be the leader itself.
    pub for_restart: bool,
}

/// A rolling restart: all members are restarted one at a time, standbys first.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Restart {
    pub operation: OperationId,
    /// The members that the rolling restart has yet to restart.
    pub remaining: BTreeSet<MemberId>,
    /// The standby that is being restarted now.
    pub current: Option<MemberId>,
    /// The epoch that this rolling restart opened in order to restart the leader, if the leader had no standby to hand over to.
    #[serde(default)]
    pub leader_restarted_in: Option<Epoch>,
}

/// Scheduled switchovers and restarts that have not begun, and the last completed switchover.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Planned {
    #[serde(default)]
    pub scheduled: Option<ScheduledSwitchover>,
    /// The last successful switchover, which a request to undo a switchover would reverse.
    #[serde(default)]
    pub last: Option<PastSwitchover>,
    /// The operation that restarts all members in the next maintenance window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<OperationId>,
    /// The leader's returns to `leader_regions`. It needs the format version [`crate::record::REGIONS`].
    #[serde(default, skip_serializing_if = "Home::is_default")]
    pub home: Home,
    /// The stops for which nodes run their hook `pre-stop`. Read them through `ClusterRecord::announced_stop`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stops: BTreeMap<MemberId, AnnouncedStop>,
    #[serde(default, skip_serializing_if = "MinorVersion::is_default")]
    pub minor: MinorVersion,
    #[serde(default, skip_serializing_if = "super::by_hand::ByHand::is_unused")]
    pub by_hand: super::by_hand::ByHand,
    /// The cluster's own pause. It needs the format version [`crate::record::OPERATOR`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<super::pause::Pause>,
    /// The deployment's pause holds for this cluster. The mark is here, so that a decision needs only the cluster's record.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused_with_deployment: bool,
    /// The running changes of the spec, oldest first, each with the keys that it has changed. No key occurs twice. It needs the format
    /// version [`crate::record::OPERATOR`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub updates: Vec<(OperationId, Vec<String>)>,
    /// The running or last table recovery. It needs the format version [`crate::record::OPERATOR`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Box<super::table_recovery::TableRecovery>>,
}

/// A switchover that begins automatically at a given time. The clock decides only when it begins, never whether it is safe.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ScheduledSwitchover {
    pub operation: OperationId,
    /// The target of the scheduled switchover. If absent, the standby with the least lag when the switchover begins is chosen.
    pub to: Option<MemberId>,
    pub not_before: WallTime,
    /// A switchover that has not begun by this time is recorded as missed.
    pub not_after: WallTime,
}

/// A completed switchover.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PastSwitchover {
    pub from: MemberId,
    pub to: MemberId,
    /// The epoch that began with this switchover, in which its target became leader.
    pub epoch: Epoch,
}

/// A pending rollback: the cluster that holds this value will replace the cluster `of`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TakesPlace {
    pub operation: OperationId,
    pub of: ClusterId,
    /// The name under which the replaced cluster is kept.
    pub kept_as: String,
}

/// Marks a cluster that a rollback replaces. Such a cluster rejects clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Aside {
    /// The cluster that replaces, or has replaced, this cluster in a rollback.
    pub to: ClusterId,
    /// The cluster revision from which this cluster rejects clients, because a rollback replaces it.
    pub revision: u64,
    /// A major upgrade or its undo has replaced this cluster. It is stopped too.
    #[serde(default, skip_serializing_if = "super::member::is_false")]
    pub by_upgrade: bool,
}

/// A change of Postgres settings that not every member has been started with yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Unproven {
    /// The last settings that all members ran with.
    pub before: Settings,
    /// The spec's memory size before the change of settings. It is restored with the old settings if a member fails to start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<MemorySize>,
    /// The spec's tuning before the change, which is restored in the same way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tuning: Option<crate::spec::Tuning>,
    /// The cluster revision that recorded the new settings. A member's report from an older revision cannot show that they work.
    pub revision: u64,
    /// Set if the runtime or the image has changed too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<PreviousEnvironment>,
}

/// The last runtime and image that all members ran with.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PreviousEnvironment {
    pub environment: Environment,
    pub egress: BTreeSet<Destination>,
    /// The operation that asked for the change. A restart back to this environment runs under it too.
    pub operation: OperationId,
}

impl Unproven {
    /// The Postgres settings that members ran with before the spec was changed, including those derived from the memory size.
    pub fn effective(&self, spec: &ClusterSpec) -> Settings {
        self.former(spec).effective_settings()
    }

    /// The spec as it was before the change of settings.
    pub fn former(&self, spec: &ClusterSpec) -> ClusterSpec {
        ClusterSpec { settings: self.before.clone(), memory: self.memory, tuning: self.tuning, ..spec.clone() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Deleted {
    /// The operation that tracks the cluster's reversible deletion. It is cleared once every member has been seen stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationId>,
    /// The operation that will delete the volumes of the deleted cluster when the time to undelete it is over.
    pub removal: OperationId,
    /// The time until which the deleted cluster is kept, by the clock of the node that received the request to delete it.
    pub until: WallTime,
    /// How long the deleted cluster is kept. The controller also times this itself, so that a clock set forward deletes nothing early.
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
