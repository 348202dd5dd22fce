//! A restore that was interrupted goes on in the same folder.

use super::memory::Fault;
use super::world::*;
use crate::{Progress, Unfinished};
use pgstead_types::backups::Target;
use tempfile::TempDir;

fn history() -> World {
    let mut world = World::new();
    for seed in 0..2 {
        world.write(TABLE, &[table(20, 0), page(20, seed)].concat());
        world.backup().unwrap();
    }
    for xid in 10..15 {
        world.change(SEGMENT);
        world.commit(xid);
        world.send().unwrap();
    }
    world
}

/// One folder for each call at which the store can fail.
fn interrupted(world: &World, target: &Target) -> Vec<TempDir> {
    let attempt = |call| {
        let into = folder();
        world
            .store
            .with_fault(Fault::Down, call, || world.restore_into(target, &into, &Progress::default()))
            .0
            .err()
            .map(|_| into)
    };
    (0..).map_while(attempt).filter(|into| Unfinished::find(into.path()).is_some()).collect()
}

#[test]
fn the_next_attempt_fetches_only_the_rest_also_for_another_stop() {
    let world = history();
    for xid in [10, 12, 14] {
        let fetched = |into: &TempDir| {
            let progress = Progress::default();
            world.restore_into(&Target::Transaction(xid), into, &progress).unwrap();
            assert_eq!(Unfinished::find(into.path()), None);
            progress.done().bytes.0
        };
        let least = interrupted(&world, &Target::Transaction(12)).iter().map(fetched).min().unwrap();
        assert!(least + table(21, 0).len() as u64 <= fetched(&folder()), "the table was fetched again");
    }
}

#[test]
fn a_folder_that_has_lost_a_file_holds_another_backup_or_is_in_use_is_refused() {
    let mut world = history();
    let into = interrupted(&world, &Target::Latest).pop().unwrap();
    let refusal =
        |world: &World| world.restore_into(&Target::Latest, &into, &Progress::default()).unwrap_err().to_string();
    std::fs::remove_file(into.path().join(TABLE)).unwrap();
    assert!(refusal(&world).contains("has changed since"));
    world.backup().unwrap();
    assert!(refusal(&world).contains("not empty"));
    let other = std::fs::File::open(into.path()).unwrap();
    other.lock().unwrap();
    assert!(refusal(&world).contains("another restore"));
}
