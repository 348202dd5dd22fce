//! An operator's work on single members: restarts, stops, starts and rebuilds. It needs the format version [`crate::record::OPERATOR`].

use crate::ids::{MemberId, OperationId};
use crate::position::Epoch;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ByHand {
    /// At most one operation runs in a cluster, apart from starts.
    pub running: BTreeMap<MemberId, MemberOperation>,
    /// The members that stay down until an operator starts them.
    pub stopped: BTreeSet<MemberId>,
    /// The members whose host is in maintenance or shuts down. It follows [`crate::record::Record::maintenance`].
    pub away: BTreeSet<MemberId>,
}

impl ByHand {
    pub fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberAction {
    Restart,
    Stop,
    Start,
    /// Deletes the member's volume, and copies the data into a new one on the same node.
    Rebuild,
    /// Holds the member down while `pg_checksums` gives its pages checksums.
    Checksums,
}

impl MemberAction {
    pub const ALL: [Self; 5] = [Self::Restart, Self::Stop, Self::Start, Self::Rebuild, Self::Checksums];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Restart => "restart",
            Self::Stop => "stop",
            Self::Start => "start",
            Self::Rebuild => "rebuild",
            Self::Checksums => "checksums",
        }
    }

    /// The action's name in a sentence, before "of" and the member.
    pub const fn noun(self) -> &'static str {
        match self {
            Self::Checksums => "checksum run",
            _ => self.as_str(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberOperation {
    pub operation: OperationId,
    pub action: MemberAction,
    /// The member led, and its switchover has begun. There is no second one.
    pub handed_over: bool,
    pub stage: MemberStage,
}

impl MemberOperation {
    /// The operation of the switchover with which a leader hands over. The controller has no randomness for a new id.
    pub fn switchover(&self) -> OperationId {
        OperationId::from_u128(self.operation.as_uuid().as_u128() ^ (1 << 61))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberStage {
    /// The member runs as before. For anything but a restart, it leaves the sync set.
    Waiting,
    /// The member stays down with its data, for a rebuild or for checksums. In any later epoch this counts as `Waiting`, so that it can
    /// promise.
    Held {
        epoch: Epoch,
        /// Identifies the daemon process that may delete the volume. A daemon that starts later may have an outdated record.
        released: Option<u64>,
    },
    /// The member was told to restart, stop or start, or its volume is gone.
    Begun,
}

/// An operator proposes `Request`, and `End` to cancel. The controller proposes the steps between them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ByHandStep {
    Request {
        operation: OperationId,
        action: MemberAction,
    },
    HandOver {
        to: MemberId,
    },
    Hold,
    Release {
        session: u64,
    },
    /// Takes `Hold` and `Release` back, because the other copies are in doubt.
    Retreat,
    Begin,
    End {
        failure: Option<String>,
    },
    /// A part of [`crate::record::Command::Maintenance`], and no entry of its own.
    SetAway {
        away: bool,
    },
}

/// The controller's forecast for work on a member or a host.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ActionCheck {
    pub refused: Option<String>,
    /// What the work would wait for, and what clients would notice.
    pub warnings: Vec<String>,
}
