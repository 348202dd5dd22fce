//! `keep` runs in the middle of a removal, as it does from another machine or under another controller.

use super::deletion::{DAY_S, daily_backups};
use super::memory::Memory;
use crate::store::{Created, Listing, Store};
use crate::{Archive, Catalog, Error, Progress, Result, Selection, keep, plan_removal, remove};
use pgstead_types::BackupId;
use pgstead_types::backups::Target;
use std::ops::Range;
use std::sync::{Arc, Mutex};

/// The store as the removal sees it. Somebody keeps a backup just before one of its calls.
struct Raced {
    store: Arc<Memory>,
    /// It leads to `store` directly.
    archive: Archive,
    backup: BackupId,
    is_full: bool,
    /// The calls that pass before `keep`, and whether that has succeeded.
    state: Mutex<(i64, Option<bool>)>,
}

impl Raced {
    fn call(&self) -> &Memory {
        let mut state = self.state.lock().unwrap();
        if state.0 == 0 {
            let kept = Catalog::read(&self.archive).and_then(|catalog| keep(&self.archive, &catalog, self.backup));
            state.1 = Some(kept.is_ok());
        }
        state.0 -= 1;
        &self.store
    }
}

impl Store for Raced {
    fn create(&self, name: &str, bytes: Vec<u8>) -> Result<Created> {
        let store = self.call();
        if self.is_full {
            return Err(Error::Store { doing: "write", name: name.into(), why: "it is full".into() });
        }
        store.create(name, bytes)
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Vec<u8>> {
        self.call().read(name, range)
    }

    fn list(&self, folder: &str, after: &str) -> Result<Listing> {
        self.call().list(folder, after)
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.call().delete(name)
    }
}

#[test]
fn a_backup_that_is_reported_as_kept_during_a_removal_restores() {
    let mut world = daily_backups(3);
    let (schedule, window, now) = ("daily keep 1".parse().unwrap(), "1h".parse().unwrap(), world.pass(DAY_S));
    let (backup, catalog) = (BackupId::from_u128(0), world.catalog());
    let objects = world.store.objects.lock().unwrap().clone();
    for selection in [Selection::Expired { schedule, window, now }, Selection::Named([backup].into())] {
        let removal = plan_removal(&catalog, &selection).unwrap();
        for is_full in [false, true] {
            let mut answers = Vec::new();
            for call in 0_i64.. {
                world.store.objects.lock().unwrap().clone_from(&objects);
                let (store, mut archive) = (world.store.clone(), world.archive.clone());
                let state = Mutex::new((call, None));
                let raced = Arc::new(Raced { store, archive: archive.clone(), backup, is_full, state });
                archive.repository.store = raced.clone();
                let removed = remove(&archive, &catalog, &removal, &Progress::default());
                assert!(world.catalog().going.is_empty(), "call {call}: the list is left");
                let Some(is_kept) = raced.state.lock().unwrap().1 else {
                    removed.unwrap();
                    break;
                };
                let restores = world.restore(&Target::Backup(backup)).is_ok();
                assert!(restores || !is_kept, "call {call}, full: {is_full}, {selection:?}");
                answers.push(is_kept);
            }
            assert!(answers.contains(&true) && answers.contains(&false), "{answers:?}");
        }
    }
}
