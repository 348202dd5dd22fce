//! Keeps the results of this node's base backups for its reports, until the record has their events.
//! They are only in memory: a daemon that ends before the next report loses the event, but never the backup.

use pgstead_types::backups::BackupEnd;
use pgstead_types::record::{CONSOLE, Record};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

/// Without a controller, only this many of the newest results wait.
const WAITING_MAX: usize = 100;

#[derive(Clone, Default)]
pub struct EndedBackups(Arc<Mutex<VecDeque<BackupEnd>>>);

impl EndedBackups {
    pub(super) fn add(&self, end: BackupEnd) {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if waiting.len() >= WAITING_MAX {
            waiting.pop_front();
        }
        waiting.push_back(end);
    }

    /// Forgets the results that the record has, or cannot take in its format, and returns the others.
    pub(super) fn unrecorded(&self, record: &Record) -> Vec<BackupEnd> {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.retain(|end| record.has_format(CONSOLE) && !record.has_backup_end(end));
        waiting.iter().cloned().collect()
    }
}
