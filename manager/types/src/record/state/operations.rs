//! Operations that people can wait for, and events that they can read later.

use super::event_data::EventData;
use crate::access::audit::Requester;
use crate::codes::EventKind;
use crate::ids::{ClusterId, NodeId, OperationId};
use crate::time::WallTime;
use serde::{Deserialize, Serialize};

/// A long-running request, such as a switchover, with its state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OperationRecord {
    pub id: OperationId,
    pub kind: OperationKind,
    pub cluster: ClusterId,
    pub cluster_name: String,
    pub started_at: WallTime,
    pub state: OperationState,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationKind {
    CreateCluster,
    DeleteCluster,
    RestartCluster,
    UpdateCluster,
    Switchover,
    ForcedFailover,
    DemoteCluster,
    MoveMember,
    PromoteCluster,
    RollBackCluster,
    UpgradeCluster,
    UndeleteCluster,
    /// Released clients cannot parse this kind, so the API shows another.
    Member(super::by_hand::MemberAction),
    /// The API shows another kind for this one too.
    RecoverTables,
}

/// The failure of every operation that an operator has cancelled. Released builds know no other end than success and failure.
pub const CANCELLED: &str = "it was cancelled";

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state")]
pub enum OperationState {
    Running,
    Succeeded { at: WallTime },
    Failed { at: WallTime, why: String },
}

impl OperationState {
    pub fn is_cancelled(&self) -> bool {
        matches!(self, Self::Failed { why, .. } if why == CANCELLED)
    }
}

/// An entry in the deployment's event history, which operators and programs can follow.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EventRecord {
    /// The event's sequence number. A reader resumes after the last number that it has seen.
    pub sequence: u64,
    pub at: WallTime,
    pub kind: EventKind,
    pub message: String,
    #[serde(default)]
    pub cluster: Option<ClusterId>,
    /// The name that the cluster had at the time. Events from before the format version [`crate::record::ACCESS`] have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_name: Option<String>,
    #[serde(default)]
    pub node: Option<NodeId>,
    /// The sender of the request that caused the event. `None` if pgstead acted automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<Requester>,
    /// The fields for programs. Events from before the format version [`crate::record::CONSOLE`] have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<Box<EventData>>,
}
