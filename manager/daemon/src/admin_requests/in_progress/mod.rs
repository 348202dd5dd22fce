//! The controller's in-memory state for long-running requests. A newly elected controller starts without it.

pub mod admissions;
pub mod forks;
pub mod links;
pub mod replacements;

use pgstead_core::chores::{ChoreKind, Subject};
use pgstead_types::Finding;
use std::collections::BTreeMap;

/// The findings of each running chore's last step, by the chore and its subject.
pub type ChoreFindings = tokio::sync::watch::Sender<BTreeMap<(ChoreKind, Subject), Vec<Finding>>>;
