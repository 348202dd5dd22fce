//! A cluster's leadership as the API shows it: the phase of its epoch, its mode, and its past promotions.

use super::world::member_name;
use crate::schema::ToSchema;
use pgstead_types::record::{ClusterRecord, EpochReason, HistoryEntry, Leadership};
use pgstead_types::{Epoch, Lsn, Timeline};
use serde::{Deserialize, Serialize};

/// The phase of the current epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// No member leads. An election is open, unless the cluster has a `mode`.
    Electing,
    /// The leader is named and promotes.
    Chosen,
    /// The leader is promoted, and waits for enough standbys to flush its new timeline.
    Promoted,
    /// Clients are let in.
    Confirmed,
}

/// A lasting state in which a cluster needs no leader. Later versions may add modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = ClusterMode)]
pub enum Mode {
    /// A standby cluster replays the WAL of its source, and serves only reads.
    Following,
    /// The cluster has stopped writing for a successor.
    Sealed,
    /// All members are stopped until the next login.
    Asleep,
    /// A mode of a later version.
    #[serde(other)]
    Other,
}

/// A past promotion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HistoryView {
    #[schema(value_type = u64)]
    pub epoch: Epoch,
    #[schema(value_type = u32)]
    pub timeline: Timeline,
    #[schema(value_type = u32)]
    pub parent: Timeline,
    #[schema(value_type = String)]
    pub fork_lsn: Lsn,
    /// Its name, or its id when it has left the cluster.
    pub leader: String,
    /// A description of the possible data loss; `null` if nothing was lost.
    pub possible_loss: Option<String>,
    /// A lower bound of the possible loss, in bytes of WAL; `null` if nothing was lost or the amount is unknown.
    pub possible_loss_bytes: Option<u64>,
}

/// Released clients cannot parse an answer with a reason that they do not know. The election's event has the exact one.
pub(super) fn nearest_released(reason: EpochReason) -> EpochReason {
    use EpochReason::*;
    match reason {
        LockedOut => NodeLost,
        FollowingEnded | Unsealed | Woken => Restart,
        Created | PostgresEnded | NodeLost | NodeSilent | CutFromStandbys | PostgresHung | StorageFailed
        | DataCorruption | SyncSetChange | PromotionFailed | Switchover | Restart | Forced | RecordBehind
        | Undeleted => reason,
    }
}

impl Phase {
    pub(super) fn of(cluster: &ClusterRecord) -> Self {
        match cluster.leadership {
            Leadership::Electing { .. } => Phase::Electing,
            Leadership::Chosen { .. } => Phase::Chosen,
            Leadership::Promoted { .. } => Phase::Promoted,
            Leadership::Confirmed { .. } => Phase::Confirmed,
            // Released clients cannot parse a list of clusters with any other phase.
            Leadership::Following { .. } | Leadership::Sealed { .. } | Leadership::Asleep { .. } => Phase::Electing,
        }
    }
}

impl Mode {
    pub(super) fn of(cluster: &ClusterRecord) -> Option<Self> {
        match cluster.leadership {
            Leadership::Following { .. } => Some(Mode::Following),
            Leadership::Sealed { .. } => Some(Mode::Sealed),
            Leadership::Asleep { .. } => Some(Mode::Asleep),
            _ => None,
        }
    }
}

impl HistoryView {
    pub(super) fn new(cluster: &ClusterRecord, entry: &HistoryEntry) -> Self {
        Self {
            epoch: entry.epoch,
            timeline: entry.timeline,
            parent: entry.parent,
            fork_lsn: entry.fork_lsn,
            leader: member_name(cluster, entry.leader),
            possible_loss: entry.possible_loss.map(|loss| loss.to_string()),
            possible_loss_bytes: entry.possible_loss.and_then(|loss| loss.bytes),
        }
    }
}
