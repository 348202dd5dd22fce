//! The ways in which a step of a major upgrade is refused or fails.

use crate::instance::InstanceError;
use pgstead_types::Lsn;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A longer list helps nobody, and reports carry it.
pub(super) const LISTED_MAX: usize = 30;
const PROBLEM_CHARS_MAX: usize = 1500;

/// A reason why the upgrade cannot go on, and what the operator can do about it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Obstacle {
    pub problem: String,
    pub remedy: String,
}

impl Obstacle {
    pub(super) fn new(problem: impl AsRef<str>, remedy: impl Into<String>) -> Self {
        Self { problem: problem.as_ref().chars().take(PROBLEM_CHARS_MAX).collect(), remedy: remedy.into() }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}; {}", self.problem, self.remedy)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    /// Another attempt would meet the same obstacles.
    #[error("{}", .0.iter().map(Obstacle::to_string).collect::<Vec<_>>().join("\n"))]
    Obstacles(Vec<Obstacle>),
    #[error(
        "the data is at {found}, expected the old leader's shutdown checkpoint at {seal}; the member must be rebuilt"
    )]
    NotAtSeal { found: Lsn, seal: Lsn },
    #[error("the conversion of this copy of the data was interrupted; the upgrade must begin again")]
    Interrupted,
    #[error("the new version's catalog files cannot be used: {why}")]
    BadDelta { why: String },
    #[error(transparent)]
    Instance(#[from] InstanceError),
}

impl From<Obstacle> for UpgradeError {
    fn from(obstacle: Obstacle) -> Self {
        Self::Obstacles(vec![obstacle])
    }
}

pub(super) fn refuse_if_any(mut obstacles: Vec<Obstacle>) -> Result<(), UpgradeError> {
    obstacles.truncate(LISTED_MAX);
    if obstacles.is_empty() { Ok(()) } else { Err(UpgradeError::Obstacles(obstacles)) }
}
