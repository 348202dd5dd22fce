//! Backups that a person removes: what stays restorable, and when the last good backup is at stake.

use super::deletion::{DAY_S, daily_backups, tidy};
use super::memory::Fault;
use super::world::*;
use crate::{Catalog, Progress, Removal, Result, Selection, plan_removal, publish, remove};
use pgstead_types::BackupId;
use pgstead_types::backups::Target;

fn named(numbers: impl IntoIterator<Item = u128>) -> Selection {
    Selection::Named(numbers.into_iter().map(BackupId::from_u128).collect())
}

fn run(world: &World, selection: &Selection) -> Result<Removal> {
    let catalog = Catalog::read(&world.archive)?;
    let removal = plan_removal(&catalog, selection)?;
    remove(&world.archive, &catalog, &removal, &Progress::default()).map(|()| removal)
}

/// Four increments that share the pack of the first.
fn increments() -> World {
    let mut world = World::new();
    for seed in 0..4 {
        world.pass(DAY_S);
        world.write(TABLE, &[table(8, 0), page(8, seed)].concat());
        world.change(2 * SEGMENT);
        world.send().unwrap();
        world.change(SEGMENT);
        world.backup().unwrap();
    }
    world
}

#[test]
fn whichever_backups_are_removed_the_others_restore_and_the_plan_is_true() {
    let mut world = increments();
    let (before, objects) = (world.catalog(), world.store.objects.lock().unwrap().clone());
    let after_oldest = before.pieces().find(|piece| piece.from == before.backups[0].manifest.end.lsn).unwrap();
    for chosen in 1..16_u32 {
        world.store.objects.lock().unwrap().clone_from(&objects);
        let removal = run(&world, &named((0..4_u128).filter(|number| (chosen >> *number) & 1 == 1))).unwrap();
        let after = world.catalog();
        assert!(after.objects.keys().all(|name| before.objects.contains_key(name)), "{chosen}: something was written");
        assert_eq!((after.restorable(), before.size().0 - after.size().0), (removal.restorable, removal.size.0));
        assert_eq!((after.good().count() + removal.backups.len(), removal.takes_last), (4, chosen == 15));
        after.good().for_each(|backup| assert_eq!(world.stop(Target::Backup(backup.id)), backup.end.lsn));
        assert_eq!(after.objects.contains_key(&after_oldest.name()), chosen & 1 == 0, "WAL goes with the oldest");
        if removal.takes_last {
            world.backup().unwrap();
        }
        assert_eq!(world.stop(Target::Latest), world.end());
    }
}

#[test]
fn an_interrupted_removal_is_finished_by_the_same_command() {
    let world = increments();
    let objects = world.store.objects.lock().unwrap().clone();
    run(&world, &named([0])).unwrap();
    let finished = world.catalog().objects;
    for call in 0.. {
        world.store.objects.lock().unwrap().clone_from(&objects);
        if world.store.with_fault(Fault::Down, call, || run(&world, &named([0]))).0.is_ok() {
            break;
        }
        run(&world, &named([0])).unwrap();
        assert_eq!(world.catalog().objects, finished, "call {call}");
    }
}

#[test]
fn a_damaged_backup_a_listed_one_and_one_before_a_gap_do_not_replace_the_newest() {
    let takes_last = |world: &World| plan_removal(&world.catalog(), &named([1])).unwrap().takes_last;
    let world = daily_backups(2);
    assert!(!takes_last(&world));
    let first = world.catalog().backups.remove(0).manifest;
    world.archive.delete(&first.contents.index.pack.name()).unwrap();
    assert!(takes_last(&world));

    let mut world = daily_backups(2);
    world.pass(2 * HOUR_S);
    tidy(&world, "daily keep 1", "1h").unwrap();
    assert!(takes_last(&world));

    let world = daily_backups(2);
    let between = world.catalog().pieces().find(|piece| piece.from == first.end.lsn).unwrap();
    world.archive.delete(&between.name()).unwrap();
    assert_eq!(world.catalog().good().count(), 2);
    assert!(takes_last(&world));
}

#[test]
fn expired_backups_go_at_once_and_a_backup_under_way_is_spared() {
    let mut world = increments();
    world.pass(2 * HOUR_S);
    world.write(TABLE, &table(3, 9));
    let under_way = world.copy().unwrap();
    let (schedule, window) = ("daily keep 1".parse().unwrap(), "1h".parse().unwrap());
    let removal = run(&world, &Selection::Expired { schedule, window, now: world.now }).unwrap();
    assert_eq!((removal.backups.len(), removal.takes_last, world.catalog().backups.len()), (3, false, 1));
    publish(&world.archive, &under_way).unwrap();
    assert_eq!(world.stop(Target::Latest), world.end());
}

#[test]
fn a_backup_that_builds_on_a_removed_one_is_not_published() {
    let mut world = increments();
    let under_way = world.copy().unwrap();
    run(&world, &named(0..4)).unwrap();
    assert!(publish(&world.archive, &under_way).is_err());
}
