//! The fields of an event for programs. Events have them from the format version [`crate::record::CONSOLE`] on.
//! They are part of the replicated record: a build may fill a further field only under a new format version.

use super::leadership::EpochReason;
use crate::access::audit::Action;
use crate::access::changed_value::ChangedValue;
use crate::codes::FindingCode;
use crate::finding::Severity;
use crate::ids::{BackupId, MemberId, OperationId};
use crate::position::{Bytes, Epoch, Position, Timeline};
use crate::time::WallTime;
use serde::{Deserialize, Serialize};

/// Each kind of event fills a few of these fields. Names are those of the event's time.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EventData {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<NamedMember>,
    /// The name of the event's node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<Epoch>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationId>,
    /// The last confirmed leader before this change of leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_leader: Option<NamedMember>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<EpochReason>,
    /// When the controller last heard from the node of the leader that an epoch replaces, or from an unreachable node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_report_at: Option<WallTime>,
    #[serde(skip_serializing_if = "Outage::is_unknown")]
    pub outage: Outage,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub promises: Vec<Promised>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chosen_because: Option<ChosenBecause>,
    /// The end of the chosen leader's WAL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<Position>,
    /// The new leader's timeline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeline: Option<Timeline>,
    /// Whether the new leader may lack acknowledged commits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub may_have_lost: Option<bool>,
    /// The WAL that the new leader is known to lack. It may lack more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<Bytes>,
    /// A finding's code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<FindingCode>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub severity: Option<Severity>,
    /// When a finding, or a node's absence, began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<WallTime>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// The outcome of a backup, a restore or an operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub succeeded: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub took_ms: Option<u64>,
    /// The Postgres role whose password was recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// Whether that role had no recorded password before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_password: Option<bool>,
    /// The rights or quotas that the event grants or takes. This field and the next three need the format version
    /// [`crate::record::RIGHTS`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<ChangedValue>,
    /// The name of the access token that the event is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The names of the tokens that a revocation has ended as descendants.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub descendants: Vec<String>,
    /// The project whose tokens may read the event, although it has no cluster. The event must name nothing of another project.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// The request that an event of the audit is about. This field and the next need the format version [`crate::record::OPERATOR`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<Action>,
    /// The object that was created again, such as `database shop`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NamedMember {
    pub id: MemberId,
    pub name: String,
}

/// A member's promise in an election, with the end of its WAL.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Promised {
    pub member: NamedMember,
    pub position: Position,
}

/// How the chosen leader compares with the other members that had promised.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChosenBecause {
    /// A switchover, a restart or a forced failover named it.
    Requested,
    OnlyCandidate,
    MostWal,
    /// It has as much WAL as the best of the others.
    EqualWal,
    /// The members with more WAL were passed over: the failed leader, or unhealthy or leaving members.
    OthersPassedOver,
}

impl ChosenBecause {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Requested => "requested",
            Self::OnlyCandidate => "only_candidate",
            Self::MostWal => "most_wal",
            Self::EqualWal => "equal_wal",
            Self::OthersPassedOver => "others_passed_over",
        }
    }
}

/// The reports on which the controller based a step of a change of leader. They only go into the step's event and the list of losses.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Evidence {
    /// When the last report from the old leader's node arrived. `None` if this controller never got one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_report_at: Option<WallTime>,
    #[serde(skip_serializing_if = "Outage::is_unknown")]
    pub outage: Outage,
    /// The members that had promised, each with the end of its WAL.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub promises: Vec<(MemberId, Position)>,
    /// The signal that ended a process of the old leader. It is ignored before the format version [`crate::record::SITES`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal: Option<u8>,
}

/// When the leader that an epoch replaces stopped taking writes. That can be long before the epoch, which needs a quorum and promises.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Outage {
    /// The outage began at this time or later. `None` if this controller cannot tell.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_served_at: Option<WallTime>,
    /// The outage began at this time or earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped_at: Option<WallTime>,
    /// When the leader's guard stopped Postgres because the lease had expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_expired_at: Option<WallTime>,
}

impl Outage {
    pub fn is_unknown(&self) -> bool {
        *self == Self::default()
    }

    /// The time from which the outage counts. Without `last_served_at`, it may have begun earlier.
    pub fn start(&self, epoch_began: WallTime) -> WallTime {
        [self.last_served_at, self.stopped_at].into_iter().flatten().fold(epoch_began, WallTime::min)
    }
}
