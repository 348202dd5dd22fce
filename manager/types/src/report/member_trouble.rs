//! Lasting health problems of a member, which its node detects over several probes.

use crate::codes::FindingCode;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A problem that was seen repeatedly, or that cannot clear up without help. The controller decides how to react.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "trouble")]
pub enum Trouble {
    /// The upstream is reachable but refuses to stream: it no longer has the WAL, or the timelines have diverged.
    StreamRefused { why: String },
    /// Recovery makes no progress, and has not reached the consistent state in which Postgres accepts queries.
    RecoveryStuck { why: String },
    /// Postgres ended soon after each of its last starts.
    CrashLoop { starts: u32 },
    /// The Postgres processes exist, but have not answered for a long time.
    Hung { why: String },
    /// Postgres read pages with wrong checksums. This stays set until the member is rebuilt, even if Postgres' counters are reset.
    Corrupted { failures: u64 },
    /// The file system of the data takes no writes: it is full, read-only, failing, or a write does not return.
    Unwritable { why: String },
    /// The member's shared storage pool is nearly full, but writes still work. `brimming` means that they will fail soon.
    PoolFull { brimming: bool },
}

impl Trouble {
    /// Whether only rebuilding the member's data can solve the problem.
    pub fn needs_rebuild(&self) -> bool {
        match self {
            Trouble::StreamRefused { .. } | Trouble::RecoveryStuck { .. } | Trouble::Corrupted { .. } => true,
            // No rebuild helps against a crash loop, a hang or unusable storage that comes from a setting or the host: the rebuilt member
            // would fail in the same way.
            Trouble::CrashLoop { .. }
            | Trouble::Hung { .. }
            | Trouble::Unwritable { .. }
            | Trouble::PoolFull { .. } => false,
        }
    }
    /// Whether this problem makes the member a bad choice as leader.
    pub fn disqualifies_as_leader(&self) -> bool {
        match self {
            Trouble::RecoveryStuck { .. }
            | Trouble::CrashLoop { .. }
            | Trouble::Corrupted { .. }
            | Trouble::Hung { .. }
            | Trouble::Unwritable { .. }
            | Trouble::PoolFull { .. } => true,
            Trouble::StreamRefused { .. } => false,
        }
    }
    /// The stable code of the finding that reports this health problem of a member.
    pub fn code(&self) -> FindingCode {
        match self {
            Trouble::StreamRefused { .. } => FindingCode::StreamRefused,
            Trouble::RecoveryStuck { .. } => FindingCode::RecoveryStuck,
            Trouble::CrashLoop { .. } => FindingCode::CrashLoop,
            Trouble::Hung { .. } => FindingCode::PostgresHung,
            Trouble::Corrupted { .. } => FindingCode::DataCorruption,
            Trouble::Unwritable { .. } => FindingCode::StorageUnwritable,
            Trouble::PoolFull { .. } => FindingCode::OnFullPool,
        }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Trouble::StreamRefused { why } => write!(f, "its upstream refuses to stream to it: {why}"),
            Trouble::RecoveryStuck { why } => write!(f, "its recovery is making no progress: {why}"),
            Trouble::CrashLoop { starts } => {
                write!(f, "its Postgres exited soon after each of its last {starts} starts")
            }
            Trouble::Hung { why } => write!(f, "its Postgres answers nobody: {why}"),
            Trouble::Corrupted { failures } => write!(f, "{failures} reads found a page with a wrong checksum"),
            Trouble::Unwritable { why } => write!(f, "its storage takes no writes: {why}"),
            Trouble::PoolFull { brimming: false } => f.write_str("the pool that it is on has little room left"),
            Trouble::PoolFull { brimming: true } => f.write_str("the pool that it is on is almost full"),
        }
    }
}
