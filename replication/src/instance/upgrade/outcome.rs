//! The ways in which a step of a major upgrade is refused or fails.

use crate::instance::InstanceError;
use pgstead_types::Lsn;
pub use pgstead_types::upgrades::Obstacle;

/// The list is short, because reports carry it.
pub(super) const LISTED_MAX: usize = 30;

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
