//! The state of this node's members that other parts of the daemon also use: Postgres instances, notes on disk and latest reports.

pub mod durable_notes;
pub mod instances;
pub mod latest_reports;
pub mod ordered_upkeep;
pub mod served_copies;
pub mod shared_answers;
pub mod tried_sources;
