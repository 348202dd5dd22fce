//! The guard is one small process per member, the parent of its postmaster. It outlives the daemon, reports the postmaster's exit at once,
//! and knows for certain when no Postgres process is left.
//!
//! `server` is the guard's main loop, `client` the daemon's side, and `protocol` their messages. `tree` tracks the Postgres processes,
//! `lease` limits how long they may run, and `log` rotates the server log.

mod client;
mod lease;
mod log;
pub(crate) mod protocol;
mod server;
mod tree;

pub use client::{GuardClient, GuardError, GuardLaunch};
pub use protocol::{ExitSeen, GuardEvent, GuardStatus, LastStop, StopMode};
pub use server::{GuardOptions, guard_main};

use std::path::{Path, PathBuf};

/// The guard's files in the member's run directory.
#[derive(Clone, Debug)]
pub struct GuardPaths {
    pub socket: PathBuf,
    /// The guard holds a lock on this file while it runs, so that a member has only one guard.
    pub lock: PathBuf,
    /// Holds the guard's [`crate::proc::ProcessId`]. The daemon compares it with the peer of the socket.
    pub state: PathBuf,
    /// The standard error of Postgres.
    pub server_log: PathBuf,
    /// The standard error of the guard.
    pub own_log: PathBuf,
}

impl GuardPaths {
    pub fn under(run_dir: &Path) -> Self {
        Self {
            socket: run_dir.join("guard.sock"),
            lock: run_dir.join("guard.lock"),
            state: run_dir.join("guard.json"),
            server_log: run_dir.join("postgres.log"),
            own_log: run_dir.join("guard.log"),
        }
    }
}
