//! The controller's in-memory state for long-running requests. A newly elected controller starts without it.

pub mod admissions;
pub mod drains;
pub mod drills;
pub mod forks;
pub mod links;
pub mod replacements;
pub mod rollbacks;
pub mod scaling;
pub mod sources;
