//! The built-in load and the check of its history. The tests of real nodes use the same.

mod appends;
mod client;
mod history;

pub use appends::{Appends, STATEMENT_TIMEOUT};
pub use client::{Target, TargetError};
pub use history::{Append, Fault, History, Look, Outcome, SplitBrain, Stamp};

/// The built-in load has a database of its own, so that it meets neither the application's tables nor its publications.
pub const DATABASE: &str = "pgstead_drill";
