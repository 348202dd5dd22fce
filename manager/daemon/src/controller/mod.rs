//! The tasks that act only on the node that leads Raft: the controller's loop, lease grants and voter changes. `chores` has the rest.

pub mod certificates;
pub mod clocks;
mod handle;
mod keepers;
mod lease_grants;
pub mod raft_leader_death;
pub mod raft_membership;
pub mod record_format;
mod run;
mod seat;
pub mod signs_of_life;
pub mod silent_hosts;
mod state;

pub use handle::{ControllerHandle, GRANT_TIME_MAX, ReportRefused, View};
pub use run::start;
