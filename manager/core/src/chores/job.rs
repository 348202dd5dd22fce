//! The work that a chore's decision asks for, and its results.

use crate::rebalance::BusyNodes;
use crate::situations::autoscale::ScalingRound;
use crate::situations::cutover::SourceSeen;
use crate::situations::notices::NoticeTimes;
use pgstead_types::backups::BackupNote;
use pgstead_types::rebalance::RebalanceStep;
use pgstead_types::record::{ClusterChange, ClusterRecord, Command, Refusal};
use pgstead_types::{ClusterId, Finding, MemberId, NodeId, OperationId};
use std::collections::BTreeSet;
use std::time::Duration;

/// A job with a `revision` applies only to that revision of its cluster. With `None`, a stale proposal is repeated.
#[derive(Clone, Debug)]
pub enum Job {
    Propose(Command),
    Change {
        cluster: ClusterId,
        revision: Option<u64>,
        change: ClusterChange,
    },
    /// Like `Change`, unless an operator would be warned of a switchover to the member `to`.
    ChangeIfHarmless {
        cluster: ClusterId,
        revision: u64,
        to: MemberId,
        change: ClusterChange,
    },
    /// Begins a switchover to the first target that passes its check.
    HandOver {
        cluster: ClusterId,
        revision: Option<u64>,
        targets: Vec<MemberId>,
    },
    /// Begins a move, and answers `Moving`. Without `to`, the best node gets the member.
    Move {
        cluster: ClusterId,
        revision: u64,
        member: MemberId,
        to: Option<NodeId>,
    },
    /// Adds a reader, a warm standby or an early copy. Without `to`, the best node gets the member.
    AddExtra {
        cluster: ClusterId,
        revision: u64,
        early_for: Option<MemberId>,
        to: Option<NodeId>,
    },
    Fork {
        cluster: ClusterId,
        member: MemberId,
        name: String,
        purpose: ForkPurpose,
    },
    /// Checks the data on a member of a minor upgrade's fork, and answers `Warnings`.
    CheckFork {
        fork: ClusterId,
        member: MemberId,
    },
    /// Asks the source of a standby cluster whether it takes writes, and answers `Source`.
    AskSource(Box<ClusterRecord>),
    BeginDrill {
        cluster: ClusterId,
        repository: String,
    },
    /// Records a restore's note, which the restoring node waits for. It fails if the restore must switch to an older backup and cannot.
    TakeNote {
        cluster: ClusterId,
        note: BackupNote,
    },
    /// Runs the autoscaler, which the API shares, and answers `Scaling`.
    RunAutoscaler,
    /// Plans rebalancing without harmful switchovers, and answers `Relief`.
    PlanRebalancing(BusyNodes),
    /// Collects the findings that an operator sees, and answers `Survey`.
    Survey,
    /// Leaves the processor to other tasks. The decision then sees the time that has passed.
    Rest(Duration),
}

#[derive(Clone, Copy, Debug)]
pub enum ForkPurpose {
    MinorRehearsal { id: ClusterId },
    MajorRehearsal { operation: OperationId },
    MajorUpgrade { operation: OperationId, major: u16, members: u8 },
}

pub type Outcome = Result<Answer, Failure>;

pub enum Answer {
    Done,
    Moving(OperationId),
    Warnings(Vec<String>),
    Source(SourceSeen),
    Scaling(ScalingRound),
    /// The plan's first step.
    Relief(Option<RebalanceStep>),
    Survey {
        findings: Vec<Finding>,
        reachable: BTreeSet<NodeId>,
        times: NoticeTimes,
    },
}

#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub struct Failure {
    pub kind: FailureKind,
    pub why: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailureKind {
    /// The record has refused the job's command, because the cluster has changed since the decision.
    Stale,
    /// The record has refused the job's command for another reason.
    Refused,
    /// The job's own checks have failed, for example because no node has room.
    Impossible,
    /// This node is not the controller any more, or the job has panicked.
    Interrupted,
    /// The quorum or another node did not answer, or the daemon has failed.
    Other,
}

impl Failure {
    /// Whether the failure says nothing about the job, so that the next decision may ask for it again at once.
    pub(super) fn is_void(&self) -> bool {
        matches!(self.kind, FailureKind::Stale | FailureKind::Interrupted)
    }

    pub(super) fn is_refusal(&self) -> bool {
        matches!(self.kind, FailureKind::Stale | FailureKind::Refused)
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        let is_stale = matches!(refusal, Refusal::StaleRevision { .. });
        Self { kind: if is_stale { FailureKind::Stale } else { FailureKind::Refused }, why: refusal.to_string() }
    }
}
