//! Notes in the data directory how far a restore has come, so that the next attempt goes on from there.
//!
//! The note is removed before the control file appears. So Postgres has never run in a folder that has one.

use super::folder::Folder;
use crate::base_format::pack::Frame;
use crate::error::Result;
use crate::repository::json;
use pgstead_types::{BackupId, ClusterId, Lsn, Position, Tick};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub const FILE: &str = "pgstead.restoring";
/// A crash costs so much work. Each note costs a sync of the file system.
const SAVE_EVERY: Duration = Duration::from_secs(10);

/// The steps of a restore, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    CreateFiles,
    Frame(Frame),
    Wal(Lsn),
    Finish,
}

/// A restore that was begun in a folder.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Unfinished {
    pub cluster: ClusterId,
    pub backup: BackupId,
    pub(super) stop: Position,
    /// All before this step is on the disk.
    pub(super) next: Step,
}

impl Unfinished {
    pub fn find(folder: &Path) -> Option<Self> {
        serde_json::from_reader(std::io::BufReader::new(pgstead_nofollow::open(folder.join(FILE)).ok()?)).ok()
    }

    pub(super) fn save(&self, folder: &Folder<'_>) -> Result<()> {
        folder.put(FILE, &json(self))
    }
}

pub struct Journal<'a> {
    folder: &'a Folder<'a>,
    restore: Unfinished,
    state: Mutex<State>,
}

struct State {
    left: BTreeSet<Step>,
    /// `None` during a save, and for good after a failed one: the kernel reports a lost write only once.
    saved: Option<Tick>,
}

impl<'a> Journal<'a> {
    pub fn new(folder: &'a Folder<'a>, restore: Unfinished, left: BTreeSet<Step>) -> Self {
        Self { folder, restore, state: Mutex::new(State { left, saved: Some(Tick::now()) }) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn on_done(&self, step: Step) -> Result<()> {
        self.state().left.remove(&step);
        self.save_if_older(SAVE_EVERY)
    }

    pub fn save_if_older(&self, age: Duration) -> Result<()> {
        let mut state = self.state();
        if state.saved.take_if(|saved| Tick::now().since(*saved) >= age).is_none() {
            return Ok(());
        }
        // Read before the sync: other threads go on writing.
        let next = state.left.first().copied().unwrap_or(Step::Finish);
        drop(state);
        self.folder.sync()?;
        Unfinished { next, ..self.restore }.save(self.folder)?;
        self.state().saved = Some(Tick::now());
        Ok(())
    }
}
