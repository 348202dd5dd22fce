//! Measures the lines to the other hosts, and fetches a newer directory from a peer that has one. Edges run this too, so nothing here
//! knows Raft. All of it is advice for the gateway and the operator: no promise, lease or election depends on it.
//!
//! `line` judges one line, `table` sums all of them up, and `pinging` and `serving` do the I/O.

mod directories;
pub mod findings;
mod handle;
mod line;
mod messages;
mod pinging;
mod serving;
mod table;
mod targets;
#[cfg(test)]
mod testing;
pub mod too_far;

pub use handle::LineWatch;
pub use targets::RaftRole;
