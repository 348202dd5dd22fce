//! The state of this node's members that other parts of the daemon also use: Postgres instances, notes on disk and latest reports.

pub mod instances;
pub mod notes;
pub mod reports;
