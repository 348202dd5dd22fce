//! The recorded state of one member of a cluster, and of its move or removal.

use crate::ids::{Incarnation, MemberId, NodeId, OperationId, VolumeId};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberRecord {
    pub id: MemberId,
    /// The display name, `<cluster>-<n>`.
    pub name: String,
    pub node: NodeId,
    pub volume: VolumeId,
    /// The incarnation number that this member's data must have. When it is raised, the member rebuilds its data first.
    pub incarnation: u32,
    /// A counter that is raised to order a restart of the member's Postgres.
    #[serde(default)]
    pub restarts: u32,
    #[serde(default, skip_serializing_if = "Standing::is_settled")]
    pub standing: Standing,
}

impl MemberRecord {
    pub fn current(&self) -> Incarnation {
        Incarnation { member: self.id, number: self.incarnation }
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes fields by reference")]
pub(crate) fn is_false(value: &bool) -> bool {
    !*value
}

/// Whether a member is joining the cluster, leaving it, or neither.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    #[default]
    Settled,
    /// A spec change or a move has added this member, and waits for it to catch up. In all other respects it is a normal member.
    Joining,
    /// The member will be removed. It leaves the sync set once enough other standbys stream, and leads only if no other member can.
    Leaving,
}

impl Standing {
    pub(crate) fn is_settled(&self) -> bool {
        *self == Self::Settled
    }
}

/// A removed member whose volume may still exist.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Departed {
    pub member: MemberRecord,
    /// The cluster revision that removed the member. A report from an older revision may predate the creation of its volume.
    pub revision: u64,
    /// Identifies the daemon process that may delete the removed member's volume, as permitted while a healthy leader was reachable.
    /// A daemon that starts much later must not delete the volume, which may be the last copy of the data by then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub released: Option<u64>,
    /// The member was removed while its node was unreachable. Its volume may hold the only copy of some data, so only an operator may
    /// delete the volume.
    #[serde(default, skip_serializing_if = "is_false")]
    pub lost: bool,
}

/// A member's move to another node: the new member `to` is replacing `member`. Both belong to the cluster until `to` has caught up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Moving {
    pub operation: OperationId,
    pub member: MemberId,
    pub to: MemberId,
}
