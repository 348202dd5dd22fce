//! The members on this node. `supervise` starts a `task` for each; the other files are what a task observes and does.

mod collations;
mod context;
mod execute;
mod false_sender;
mod fetch_log;
mod given_up;
mod growth;
mod inherited_prepared;
pub mod instances;
mod killpoint;
mod links;
mod logins;
mod moved;
pub(crate) mod notes;
mod objects;
mod observe;
mod overrides;
mod pace;
mod places;
mod recreated;
mod replay;
pub mod settings_check;
mod setup;
mod slots;
mod starting;
mod supervise;
mod task;
mod troubles;
mod versions;
mod watch_pid;

pub use context::NodeContext;
pub use fetch_log::LogRequest;
pub use notes::Notes;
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
