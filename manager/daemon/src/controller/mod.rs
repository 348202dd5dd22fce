//! What runs on the node that leads Raft.

pub mod certificates;
pub mod granting;
mod handle;
pub mod membership;
mod run;
pub mod succession;

pub use handle::{Arrived, ControllerHandle, View};
pub use run::start;
