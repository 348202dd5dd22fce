//! The messages between daemon and guard: one JSON object per line, each with a protocol version.
//!
//! A guard keeps running when the daemon is upgraded, so a new daemon must work with old guards. Fields are therefore only added, and a
//! guard refuses a request of a newer version than it knows.

use crate::proc::ProcessId;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The newest protocol version of this build. Version 2 added leases.
pub const VERSION: u32 = 2;
/// The guard disconnects a client that sends a longer line.
pub const LINE_BYTES_MAX: usize = 256 * 1024;

/// One request from the daemon to the guard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RequestLine {
    pub v: u32,
    /// The guard repeats this id in its reply.
    pub id: u64,
    pub request: Request,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    Hello,
    /// Starts the postmaster. Refused while any process of an earlier postmaster is left.
    Start {
        program: PathBuf,
        args: Vec<String>,
    },
    /// Signals a shutdown to the postmaster. The reply only confirms the signal; an event reports the exit.
    Stop {
        mode: StopMode,
    },
    /// Sends SIGKILL to every Postgres process. The guard replies when none is left.
    Fence,
    Status,
    /// Since version 2. The guard kills Postgres at this point of `CLOCK_BOOTTIME`, unless the lease is renewed first. `None` cancels the
    /// lease. Refused if no postmaster runs, or if the point has passed.
    Lease {
        end_boottime_ns: Option<u64>,
        /// If true, a forward jump of the wall clock also kills Postgres.
        strict: bool,
    },
    /// Makes the guard send its events on this connection.
    Subscribe,
    /// Makes the guard exit. Refused while any Postgres process is left.
    Quit,
}

impl Request {
    /// The oldest protocol version that has this request. The daemon sends that version, so that older guards still answer.
    pub fn version(&self) -> u32 {
        match self {
            Request::Lease { .. } => 2,
            Request::Hello
            | Request::Start { .. }
            | Request::Stop { .. }
            | Request::Fence
            | Request::Status
            | Request::Subscribe
            | Request::Quit => 1,
        }
    }
}

/// How a postmaster is told to stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopMode {
    /// SIGINT: Postgres ends all sessions, writes a shutdown checkpoint, and sends all WAL to its standbys.
    Fast,
    /// SIGQUIT: Postgres writes no checkpoint, and needs crash recovery at the next start.
    Immediate,
}

/// One message from the guard to the daemon: a reply, which has an `id`, or an event.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReplyLine {
    pub v: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    pub reply: Reply,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    Hello {
        guard: ProcessId,
        /// The newest protocol version that this guard supports.
        version: u32,
    },
    Started {
        postmaster: ProcessId,
    },
    Stopping,
    /// No Postgres process is left.
    Fenced,
    Status(GuardStatus),
    LeaseCounted,
    Subscribed,
    Quitting,
    Refused {
        why: String,
    },
    Event(GuardEvent),
}

/// The state of the Postgres processes that a guard supervises.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GuardStatus {
    /// The running postmaster. `None` after it has exited.
    pub postmaster: Option<ProcessId>,
    /// True if no Postgres process is left, of this or an earlier postmaster. Never true while `postmaster` is set.
    pub tree_empty: bool,
    /// How the last postmaster of this guard exited.
    pub last_exit: Option<ExitSeen>,
    /// The end of the current lease on `CLOCK_BOOTTIME`, if the guard enforces one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_end_boottime_ns: Option<u64>,
    /// When and why the last postmaster ended. Older guards do not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_stop: Option<LastStop>,
}

/// The end of a postmaster. The guard keeps it, because the daemon may not run at that time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LastStop {
    pub at_boottime_ns: u64,
    /// Whether the guard killed the postmaster because its lease had expired.
    pub by_lease: bool,
}

/// How a postmaster exited.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExitSeen {
    pub postmaster: ProcessId,
    /// The postmaster's exit status, unless a signal killed it.
    pub code: Option<i32>,
    /// The signal that killed the postmaster.
    pub signal: Option<i32>,
}

/// An event that the guard sends to its subscribed clients.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GuardEvent {
    /// The postmaster has exited. If `tree_empty` is false, backends remain. The guard is killing them, but they may still acknowledge
    /// commits.
    Exited { exit: ExitSeen, tree_empty: bool },
    /// The last Postgres process is gone, after a fence or after backends had outlived their postmaster.
    Emptied,
    /// The lease has expired, and the guard is killing Postgres.
    LeaseOver { why: String },
    /// The connection to the guard has closed; Postgres dies with its guard. The client generates this event, the guard never sends it.
    GuardLost,
}
