//! The changes of keys, CAs and certificates that the Raft log can hold.

use super::authority::RotationStep;
use super::cluster::{OwnCertificate, TrustStage};
use super::lock_out::FollowUp;
use crate::ids::{ClusterId, NodeId};
use crate::secret::Secret;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "change")]
pub enum TrustChange {
    /// Begins a rotation: bundles gain the new CA. `cluster` is `None` for the deployment's CA, here and in `StepCa`.
    AnnounceCa {
        cluster: Option<ClusterId>,
        cert_pem: String,
        key_pem: Secret,
        /// The serial of an announcement whose CA this one replaces. `None` if no rotation has begun.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        replaces: Option<u64>,
    },
    /// Ends the phase of a rotation that began with `serial`. A step that was checked against another phase is refused.
    StepCa { cluster: Option<ClusterId>, step: RotationStep, serial: u64 },
    /// Locks a compromised node out, and denies the addresses that only its host has.
    LockOut { node: NodeId, denied: BTreeSet<IpAddr> },
    /// Records that this work after a lock-out is done.
    CloseFollowUps { done: BTreeSet<FollowUp> },
    /// Records that every running gateway rebinds SCRAM, so a gateway's certificate may differ from a member's.
    NoteGatewaysRebind,
    /// Begins the next stage of a cluster's certificates, if the cluster is still at `revision`.
    RaiseStage { cluster: ClusterId, revision: u64, stage: TrustStage },
    /// Sets or removes the user's own certificate of a cluster.
    SetOwnCertificate { cluster: ClusterId, certificate: Option<OwnCertificate> },
    /// Changes nothing else than the record's format version. The controller proposes it when every node knows that version.
    Begin,
    /// Records the key of a node that has none in the record.
    RecordKey { node: NodeId, root_pem: String },
    /// From now on, nodes accept each other only by their keys. It is refused while a node has no key.
    EnforceKeys,
    /// Records a removal again that a node's key list has, and that a quorum recovery has dropped from the record.
    RepeatRemoval { node: NodeId },
}
