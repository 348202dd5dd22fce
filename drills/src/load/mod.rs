//! The built-in load and the check of its history. The tests of real nodes use the same.

mod appends;
mod client;
mod history;

pub use appends::Appends;
pub use client::{Target, TargetError};
pub use history::{Append, Fault, History, Look, Outcome, SplitBrain, Stamp};
