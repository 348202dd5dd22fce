//! The actions that a node can take on a member, each with the parameters that the daemon needs to execute it.

use pgstead_types::record::{EpochReason, SyncSet};
use pgstead_types::report::{ClientAccess, SetBy, Upstream};
use pgstead_types::{Epoch, Incarnation, MemberId, OperationId, Position, Step, Timeline};
use std::collections::BTreeSet;

/// One action on a member. Actions are idempotent: a second execution changes nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    CreateVolume,
    InitDatabase {
        incarnation: Incarnation,
    },
    /// Takes over the data on a volume that was created from a snapshot of another cluster's member.
    AdoptData {
        incarnation: Incarnation,
    },
    DiscardPartial,
    /// Copies the data from the leader of `epoch`, or from a nearer standby of that leader. Complete data of an older incarnation is set
    /// aside until the copy has finished.
    Clone {
        incarnation: Incarnation,
        from: MemberId,
        epoch: Epoch,
    },
    Rewind {
        incarnation: Incarnation,
        from: MemberId,
        epoch: Epoch,
    },
    /// Starts Postgres in recovery. `alone` means that the cluster has one member, so `synchronous_standby_names` may be empty.
    StartStandby {
        access: ClientAccess,
        alone: bool,
        restarts: u32,
    },
    SavePromise {
        epoch: Epoch,
    },
    CutUpstream,
    AnswerPromise {
        epoch: Epoch,
    },
    /// Stops Postgres and copies the missing WAL up to `upto` from member `from`. The member then answers its promise again.
    /// A partial copy does no harm, so the action also succeeds if `from` does not deliver the WAL.
    FetchLog {
        epoch: Epoch,
        from: MemberId,
        upto: Position,
    },
    Fence,
    /// Loads the sync set, holds clients, admits the standbys and blocks the skipped timeline numbers. Then promotes to exactly `timeline`.
    Promote {
        epoch: Epoch,
        timeline: Timeline,
        sync_set: SyncSet,
        admitted: BTreeSet<Incarnation>,
    },
    OpenClients,
    UpdateSyncSet {
        /// The epoch and record revision that this sync set comes from. The node saves them durably before it loads the set.
        by: SetBy,
        epoch: Epoch,
        sync_set: SyncSet,
        admitted: BTreeSet<Incarnation>,
    },
    /// Streams the leader's WAL, either directly or through the relay that `of` names.
    Follow {
        of: Upstream,
    },
    /// Lets exactly the `admitted` members stream or copy from this standby, in the epoch in which it streams itself.
    Relay {
        epoch: Epoch,
        admitted: BTreeSet<Incarnation>,
    },
    HoldClients {
        /// The epoch and record revision that ordered the hold. If set, the node first saves them durably, so that no older record can
        /// admit clients again.
        by: Option<SetBy>,
    },
    /// Makes transactions read-only by default and terminates writing sessions, or lifts that limit.
    LimitWrites {
        read_only: bool,
    },
    Checkpoint {
        operation: OperationId,
    },
    /// Shuts Postgres down cleanly, and fences it if that takes too long. `planned` is the reason, for the daemon's log.
    StopCleanly {
        planned: Option<EpochReason>,
    },
    EnableChecksums,
    RemoveVolume,
    PrepareUpgrade,
    Convert,
    /// Converts a standby with the head's delta. Data that did not stop exactly at the seal is discarded instead.
    TakeDelta,
}

impl Action {
    /// The name of the action's first step, as it appears in the node's reports and in the tests that kill the daemon during a step.
    pub fn step(&self) -> Step {
        match self {
            Action::CreateVolume => Step::CreateVolume,
            Action::InitDatabase { .. } => Step::InitDatabase,
            Action::AdoptData { .. } => Step::AdoptData,
            Action::DiscardPartial => Step::DiscardPartial,
            Action::Clone { .. } => Step::Clone,
            Action::Rewind { .. } => Step::Rewind,
            Action::StartStandby { .. } => Step::StartStandby,
            Action::SavePromise { .. } => Step::SavePromise,
            Action::CutUpstream => Step::CutUpstream,
            Action::AnswerPromise { .. } => Step::AnswerPromise,
            Action::FetchLog { .. } => Step::FetchLog,
            Action::Fence => Step::Fence,
            Action::Promote { .. } => Step::PreparePromotion,
            Action::OpenClients => Step::OpenClients,
            Action::UpdateSyncSet { .. } => Step::UpdateSyncSet,
            Action::Follow { .. } => Step::Follow,
            Action::Relay { .. } => Step::Relay,
            Action::HoldClients { .. } => Step::HoldClients,
            Action::LimitWrites { .. } => Step::LimitWrites,
            Action::Checkpoint { .. } => Step::Checkpoint,
            Action::StopCleanly { .. } => Step::StopCleanly,
            Action::EnableChecksums => Step::EnableChecksums,
            Action::RemoveVolume => Step::RemoveVolume,
            Action::PrepareUpgrade => Step::PrepareUpgrade,
            Action::Convert => Step::Convert,
            Action::TakeDelta => Step::TakeDelta,
        }
    }

    /// Whether a newer decision may interrupt the action. Only long copies and conversions may be interrupted.
    /// The other actions are short, and worse half done than finished. Fetching WAL is long too, but stops early itself while that is safe.
    pub fn is_interruptible(&self) -> bool {
        matches!(
            self,
            Action::CreateVolume
                | Action::PrepareUpgrade
                | Action::Convert
                | Action::EnableChecksums
                | Action::Clone { .. }
                | Action::Rewind { .. }
        )
    }
}
