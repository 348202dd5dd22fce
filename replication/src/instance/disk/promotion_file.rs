//! `promotion.json` in the run directory. It tells a restarted daemon in which epoch the running postmaster was promoted.

use crate::atomic_files::{self, Survives};
use crate::instance::{InstanceConfig, InstanceError};
use crate::proc::ProcessId;
use pgstead_types::{Epoch, Lsn, Timeline};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// A promotion that the record has ordered, with its outcome once that is known.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Promotion {
    pub epoch: Epoch,
    /// The timeline that the record has assigned to this epoch.
    pub timeline: Timeline,
    /// The postmaster that is promoted. The promotion does not apply to a postmaster that was started later.
    pub postmaster: ProcessId,
    /// The result of the promotion. `None` until Postgres was observed to have left recovery.
    pub outcome: Option<Promoted>,
}

/// The new timeline and the WAL positions that a completed promotion has produced.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Promoted {
    pub timeline: Timeline,
    /// The timeline that the member was on before the promotion.
    pub parent: Timeline,
    /// The LSN at which the new timeline branches off its parent.
    pub fork_lsn: Lsn,
    /// A flush position that was read after the promotion. It is at or beyond the end-of-recovery record.
    pub end_of_recovery: Lsn,
}

/// A [`Promotion`] as it is stored in `promotion.json`.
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
    // The file needs no fsync, because the postmaster that it describes does not survive a power loss either.
    atomic_files::replace_json(
        &path,
        &StoredPromotion { epoch, timeline, postmaster, outcome },
        config.owner(),
        Survives::Processes,
    )
    .map_err(InstanceError::file("write", &path))
}

/// True if pgstead has seen the running Postgres finish a promotion. False again after every start of Postgres.
pub(crate) fn was_promoted(config: &InstanceConfig) -> bool {
    let note = atomic_files::read_json::<StoredPromotion>(&promotion_path(config));
    note.is_ok_and(|note| note.is_some_and(|note| note.outcome.is_some()))
}

pub(crate) fn forget_promotion(config: &InstanceConfig) -> Result<(), InstanceError> {
    let path = promotion_path(config);
    atomic_files::remove(&path).map(drop).map_err(InstanceError::file("remove", &path))
}
