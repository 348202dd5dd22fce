//! What is recorded of one member. `members` and `moves` change it.

use crate::ids::{Incarnation, MemberId, NodeId, OperationId, VolumeId};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberRecord {
    pub id: MemberId,
    /// `<cluster>-<n>`, for people.
    pub name: String,
    pub node: NodeId,
    pub volume: VolumeId,
    /// The number that this member's data must have. When it is raised, the member rebuilds its data first.
    pub incarnation: u32,
    /// Grows when the member's Postgres has to be restarted.
    #[serde(default)]
    pub restarts: u32,
    /// Whether it is to stay.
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

/// Whether a member is to stay.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    #[default]
    Settled,
    /// Added by the change of the spec that is under way. It is a member like any other; the operation waits for it.
    Joining,
    /// To go: it leaves the sync set while enough others stream, and leads only where nobody else could.
    Leaving,
}

impl Standing {
    pub(crate) fn is_settled(&self) -> bool {
        *self == Self::Settled
    }
}

/// A member that has left.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Departed {
    pub member: MemberRecord,
    /// The cluster's revision with which it left. What its node said by an older one may be of a time before its volume was made.
    pub revision: u64,
    /// Its data is of no use to anyone, said to this session of its node's daemon while a leader that is well was here: whoever
    /// comes back much later does not take with it what may be the last copy by then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub released: Option<u64>,
    /// It left while its node was not here. What it has may be all that is left of something, and is for a person to remove.
    #[serde(default, skip_serializing_if = "is_false")]
    pub lost: bool,
}

/// A member and the one that takes its place. Both are members until the new one counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Moving {
    pub operation: OperationId,
    pub member: MemberId,
    pub to: MemberId,
}
