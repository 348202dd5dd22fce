//! The changes that concern servers outside the deployment. They need the format version [`crate::record::MOVING`].

use super::following::ServerSource;
use crate::handover::DataLoss;
use crate::ids::{ClusterId, OperationId};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FollowerChange {
    Add { name: String, certificate_pem: String },
    Remove { name: String },
}

/// A step that moves the writes between deployments. It is valid only at the revision on which it was decided.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HandoverStep {
    /// Begins a seal for the follower `to`. Of all standby clusters, only `successor` may use it.
    Demote { operation: OperationId, to: String, successor: Option<ClusterId> },
    /// Lets a demoted cluster write again, on an operator's word that its successor does not.
    TakeBack { operation: OperationId },
    /// With an accepted loss, members whose WAL has diverged are rebuilt, even if that WAL has the cluster's own commits.
    Follow { source: Box<ServerSource>, loss: DataLoss },
}
