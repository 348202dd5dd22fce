//! The members on this node. `supervise` starts a `task` for each; the other files are what a task observes and does.

mod checks;
mod context;
mod instance_config;
mod killpoint;
mod observe;
pub mod settings_check;
mod steps;
mod supervise;
mod task;
mod upkeep;

pub use context::NodeContext;
pub use steps::fetch_wal::LogRequest;
pub use supervise::supervise;
pub use task::MemberTask;

use pgstead_types::report::{MemberReport, PostgresSeen};

/// What is plainly at rest needs a look only now and then.
fn at_rest(seen: &MemberReport) -> bool {
    match &seen.postgres {
        PostgresSeen::Primary(_) => true,
        PostgresSeen::Standby(standby) => standby.receiver.is_some_and(|receiver| receiver.streaming),
        PostgresSeen::Down { .. } | PostgresSeen::Starting | PostgresSeen::Unresponsive { .. } => false,
    }
}
