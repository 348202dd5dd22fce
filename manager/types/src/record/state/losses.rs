//! The last leaders that a cluster has lost. The controller often moves after a failover, so its own memory would not show a series.

use super::leadership::EpochReason;
use crate::ids::MemberId;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};

/// More than a series of losses needs to count as one.
pub const LOSSES_KEPT: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaderLoss {
    pub at: WallTime,
    pub member: MemberId,
    pub reason: EpochReason,
    /// The signal that ended one of its processes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<u8>,
    /// Its host had only paused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_alive: bool,
}

impl LeaderLoss {
    /// Whether an epoch with this reason replaces a leader that has failed.
    pub const fn is_for(reason: EpochReason) -> bool {
        use EpochReason as R;
        matches!(
            reason,
            R::PostgresEnded
                | R::NodeLost
                | R::NodeSilent
                | R::CutFromStandbys
                | R::PostgresHung
                | R::StorageFailed
                | R::DataCorruption
        )
    }
}
