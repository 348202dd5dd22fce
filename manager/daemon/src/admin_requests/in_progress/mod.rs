//! The controller's in-memory state for long-running requests. A newly elected controller starts without it.

pub mod admissions;
pub mod forks;
pub mod links;
pub mod replacements;

use pgstead_types::Finding;
use std::collections::BTreeMap;

/// The findings of each running chore's last step, by its place in the list of chores and its subject.
pub type ChoreFindings = tokio::sync::watch::Sender<BTreeMap<(usize, uuid::Uuid), Vec<Finding>>>;
