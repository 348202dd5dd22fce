//! The drills' load with the check of its history, and the simpler `writers` of the demo. The tests of real nodes use both.

mod appends;
mod client;
mod history;
mod new_clients;
mod writers;

pub use appends::{Appends, STATEMENT_TIMEOUT};
pub use client::{Target, TargetError};
pub use history::{Append, Fault, History, Look, Outcome, SplitBrain, Stamp};
pub(crate) use new_clients::{NewClients, Visit};
pub use writers::{Acknowledged, Checked, Gap, Load, Writers, Written, check};

/// The built-in load has a database of its own, so that it meets neither the application's tables nor its publications.
pub const DATABASE: &str = "pgstead_drill";
