//! The recorded steps by which an idle cluster stops and starts again, and the members' reports about them
//! (`docs/decisions/0114-sleep.md`).

use crate::position::{Lsn, Position};
pub use crate::spec_values::sleep_after::{BadSleepAfter, SleepAfter};
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The promotions that the record keeps of a sleeping cluster, and the timeline history files that its members keep. Each wake adds one.
pub const TIMELINES_KEPT: u32 = 32;

/// A cluster's way into sleep. Sleep itself is a phase of its leadership.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Sleep {
    /// Set only under a confirmed leader.
    pub stage: Option<SleepStage>,
    /// The number of attempts to fall asleep. A member's report counts only for the attempt that it names.
    pub attempts: u64,
    /// The reason why the last attempt or the last sleep ended.
    pub ended_because: Option<String>,
    /// The time at which the cluster last fell asleep or woke.
    pub since: Option<WallTime>,
    pub wakes: u64,
}

impl Sleep {
    pub fn is_unused(&self) -> bool {
        self.attempts == 0
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SleepStage {
    /// Gateways hold new logins, and members reject them. No session is ended, and the cluster can reopen in the same epoch.
    Closing,
    /// The leader shuts down cleanly. From here on, only an election reopens the cluster.
    Stopping,
}

/// One recorded step into sleep or out of it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SleepStep {
    Close,
    Stop,
    /// The leader has stopped, and every standby has the shutdown checkpoint that starts at `checkpoint`.
    NoteAsleep {
        at: WallTime,
        checkpoint: Position,
    },
    /// Reopens the cluster from any stage. `why` follows "because".
    Wake {
        at: WallTime,
        why: String,
    },
}

/// A member's readiness for sleep. It changes seldom, because its only time has whole minutes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RestSeen {
    /// The value of [`Sleep::attempts`] under which the node has looked.
    pub attempts: u64,
    /// The member has had no session for `sleep_after`.
    pub is_idle: bool,
    /// The minute in which the member last had a session, if it has had one since this attempt or epoch began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_session: Option<WallTime>,
    pub reasons: BTreeSet<AwakeReason>,
    /// Set once a closed member has no session and no login under way. For the leader, it is the end of its WAL after a checkpoint, and
    /// every repository has that WAL. For a standby, it is zero.
    pub quiet_at: Option<Lsn>,
}

/// A fact on a member that keeps its cluster awake.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AwakeReason {
    Sessions,
    UnloggedRows,
    UnloggedSequences,
    LogicalSlots,
    Subscriptions,
    Scheduler,
    PreparedTransactions,
    Vacuum,
    Backup,
    WalUnsent,
    Drain,
    Link,
    /// A rollback or an upgrade needs this cluster.
    Copy,
    /// Postgres did not answer, or a newer build has named a reason that this one lacks.
    #[serde(other)]
    Unchecked,
}

impl AwakeReason {
    pub fn in_words(self, member: &str) -> String {
        match self {
            Self::Sessions => format!("{member} has open sessions"),
            Self::UnloggedRows => "unlogged tables have rows, which a stop would lose".into(),
            Self::UnloggedSequences => {
                "unlogged sequences are in use, and a stop would reset them; use ALTER SEQUENCE ... SET LOGGED".into()
            }
            Self::LogicalSlots => "it has logical replication slots".into(),
            Self::Subscriptions => "it has enabled subscriptions".into(),
            Self::Scheduler => "a job scheduler such as pg_cron is loaded".into(),
            Self::PreparedTransactions => "it has prepared transactions".into(),
            Self::Vacuum => "a vacuum is running".into(),
            Self::Backup => "a backup or a copy is running".into(),
            Self::WalUnsent => "a repository lacks a backup or the newest WAL".into(),
            Self::Drain => format!("the node of {member} is being drained"),
            Self::Link => "it has a link".into(),
            Self::Copy => "a rollback or an upgrade is under way".into(),
            Self::Unchecked => format!("{member} could not be checked"),
        }
    }
}
