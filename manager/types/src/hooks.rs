//! What the controller and a node tell each other about the hook `pre-stop`.
//!
//! A node reports that it has the hook. The controller then announces a planned stop in the record, and waits a limited time until the
//! node reports that the hook has ended. No promise and no election reads any of this.

use crate::ids::{ClusterId, OperationId};
use crate::position::Epoch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// A node kills `pre-stop` after this time.
pub const PRE_STOP_TIME_MAX: Duration = Duration::from_secs(30);

/// The planned change that is about to stop a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopCause {
    /// The leader hands over, possibly as the last step of a restart.
    Switchover { operation: OperationId },
    /// A standby restarts. `restarts` is its count of restarts before that.
    Restart { operation: OperationId, restarts: u32 },
    /// A standby leaves the cluster, because it has moved or the cluster shrinks.
    Removal,
    /// An operator restarts, stops or rebuilds this standby.
    ByHand { operation: OperationId },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AnnouncedStop {
    pub cause: StopCause,
    /// Any later epoch ends the announcement.
    pub epoch: Epoch,
    /// The cluster's revision before the announcement. It identifies the announcement within its cluster.
    pub revision: u64,
}

/// A node's report on its hooks.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HooksSeen {
    /// Whether the node has a usable `pre-stop`. It is false until the record has the format version [`crate::record::CONSOLE`].
    pub has_pre_stop: bool,
    /// The announced stops whose hook has ended, with or without success: the cluster, and [`AnnouncedStop::revision`].
    pub ended: BTreeSet<(ClusterId, u64)>,
}

impl HooksSeen {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
