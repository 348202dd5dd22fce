//! `promotion.json` in the run directory. It tells a restarted daemon in which epoch the running postmaster was promoted.

use crate::files::{self, Survives};
use crate::instance::{InstanceConfig, InstanceError};
use crate::proc::ProcessId;
use pgstead_types::{Epoch, Lsn, Timeline};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// A promotion as the record orders it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Promotion {
    pub epoch: Epoch,
    /// `T_e`.
    pub timeline: Timeline,
    /// The postmaster that was promoted. Another one has nothing to do with this note.
    pub postmaster: ProcessId,
    /// `None` until it was seen to have happened.
    pub outcome: Option<Promoted>,
}

/// A promotion that happened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Promoted {
    pub timeline: Timeline,
    /// The timeline that it left.
    pub parent: Timeline,
    /// Where it left it.
    pub fork_lsn: Lsn,
    /// Read after the end of recovery: at or beyond the end-of-recovery record.
    pub end_of_recovery: Lsn,
}

/// [`Promotion`] in its file.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredPromotion {
    pub epoch: Epoch,
    pub timeline: Timeline,
    pub postmaster: ProcessId,
    pub outcome: Option<Promoted>,
}

pub(crate) fn promotion_path(config: &InstanceConfig) -> PathBuf {
    config.run_file("promotion.json")
}

pub(crate) fn save_promotion(config: &InstanceConfig, promotion: &Promotion) -> Result<(), InstanceError> {
    let Promotion { epoch, timeline, postmaster, outcome } = *promotion;
    let path = promotion_path(config);
    // Worth nothing after a power cut: no postmaster survives that.
    files::replace_json(
        &path,
        &StoredPromotion { epoch, timeline, postmaster, outcome },
        config.owner(),
        Survives::Processes,
    )
    .map_err(InstanceError::file("write", &path))
}

/// Whether the Postgres that runs was seen to have been promoted: every start forgets it.
pub(crate) fn was_promoted(config: &InstanceConfig) -> bool {
    let note = files::read_json::<StoredPromotion>(&promotion_path(config));
    note.is_ok_and(|note| note.is_some_and(|note| note.outcome.is_some()))
}

pub(crate) fn forget_promotion(config: &InstanceConfig) -> Result<(), InstanceError> {
    let path = promotion_path(config);
    files::remove(&path).map(drop).map_err(InstanceError::file("remove", &path))
}
