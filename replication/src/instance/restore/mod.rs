//! Turns a restored backup into a member's data directory, and checks it before any client connects.

pub mod data_checks;
pub mod prepared_transactions;
pub mod replay;
pub mod trial_start;
