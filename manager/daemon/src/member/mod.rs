//! Runs the members on this node. `supervise` starts a `task` for each member, which observes its Postgres and executes `steps`. Its
//! `checks` and `upkeep` run in the `background`.

mod act;
mod background;
mod checks;
mod configure;
mod context;
mod instance_config;
pub mod killpoint;
mod marks_file;
mod observe;
mod periodic;
mod service_probe;
pub mod settings_check;
mod steps;
mod supervise;
mod surroundings;
mod task;
mod upkeep;

pub use background::upkeep_names;
pub use context::NodeContext;
pub use killpoint::pass_link_state;
pub use steps::{copy_rate, fetch_delta, fetch_wal, near_copy, timeline_start};
pub use supervise::supervise;
pub use task::MemberTask;
pub use upkeep::{followers, own_archive, warm_cache};

use pgstead_types::report::{MemberReport, PostgresSeen};

/// Whether Postgres is in a steady state: a primary, a head, or a standby that streams. Such a member is probed less often.
fn is_steady(seen: &MemberReport) -> bool {
    match &seen.postgres {
        PostgresSeen::Primary(_) => true,
        PostgresSeen::Standby(standby) => {
            let is_head = standby.upstream.is_some_and(|of| of.leader == seen.member) && standby.position.is_some();
            is_head || standby.receiver.is_some_and(|receiver| receiver.streaming)
        }
        PostgresSeen::Down { .. } | PostgresSeen::Starting | PostgresSeen::Unresponsive { .. } => false,
    }
}
