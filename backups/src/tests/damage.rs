//! Objects that are damaged or refused, and that no verification has found yet.

use super::world::*;
use crate::base_format::manifest::Manifest;
use crate::*;
use pgstead_types::Epoch;
use pgstead_types::backups::{Moment, Target};
use serde_json::json;

/// Two backups that share no table page, each followed by three commits in a piece each. Returns the times of the commits.
fn history() -> (World, [Manifest; 2], Vec<Moment>) {
    let (mut world, mut times) = (World::new(), Vec::new());
    let backups = [1, 2].map(|round| {
        world.write(TABLE, &table(20, round));
        let backup = world.backup().unwrap();
        for xid in 0..3 {
            world.commit(10 * round as u32 + xid);
            world.send().unwrap();
            times.push(world.now);
        }
        backup
    });
    (world, backups, times)
}

fn own_pack(backup: &Manifest, older: &Manifest) -> String {
    let own = backup.contents.packs.iter().filter(|(id, _)| !older.contents.packs.contains_key(id));
    own.max_by_key(|(_, size)| **size).unwrap().0.name()
}

fn flip(world: &World, name: &str) {
    let mut objects = world.store.objects.lock().unwrap();
    let bytes = objects.get_mut(&world.archive.path(name)).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
}

fn deny(world: &World, part: &str) {
    world.store.denied.lock().unwrap().push(part.to_string());
}

#[test]
fn a_restore_that_meets_an_unusable_pack_names_an_older_backup_that_reaches_the_same_position() {
    for spoil in [flip, deny] {
        let (world, [first, second], _) = history();
        spoil(&world, &own_pack(&second, &first));
        let (into, progress, stop) = (folder(), Progress::default(), world.plan(&Target::Latest).unwrap().stop);
        let failed = restore(&world.archive, second.id, stop, into.path(), &progress).unwrap_err();
        let Error::NeedsOlderBackup { why, older } = failed else { panic!("{failed}") };
        assert!(why.contains(&own_pack(&second, &first)) && older.backup == first.id, "{why}");
        discard_unfinished(into.path(), &progress).unwrap();
        restore(&world.archive, older.backup, stop, into.path(), &progress).unwrap();
        assert!(std::fs::read(into.path().join(TABLE)).unwrap() == table(20, 1));
        discard_unfinished(into.path(), &progress).unwrap();
        assert!(into.path().join(TABLE).exists(), "a complete restore was discarded");
    }
}

#[test]
fn a_chosen_backup_combines_with_a_later_target_only() {
    let (world, [first, second], times) = history();
    let from = |backup: &Manifest, target| world.plan(&target).unwrap().starting_from(&world.catalog(), backup.id);
    let (planned, chosen) = (world.plan(&Target::Latest).unwrap(), from(&first, Target::Latest).unwrap());
    assert!(chosen.backup.id == first.id && chosen.stop == planned.stop && chosen.wal >= planned.wal);
    assert!(from(&second, Target::Time(times[0])).unwrap_err().to_string().contains("ends before the target"));
}

#[test]
fn damaged_wal_names_the_last_time_before_it_and_that_time_restores() {
    for spoil in [flip, deny] {
        let (world, _, times) = history();
        let end = world.stop(Target::Time(times[3]));
        spoil(&world, &world.catalog().pieces().find(|piece| piece.from == end).unwrap().name());
        for target in [Target::Latest, Target::Time(times[5])] {
            let error = world.restore(&target).unwrap_err();
            assert!(!error.may_pass() && error.to_string().contains(&times[3].to_string()), "{error}");
        }
        assert_eq!(world.stop(Target::Time(times[3])), end);
    }
}

#[test]
fn a_damaged_merged_piece_is_replaced_by_its_parts() {
    let (mut world, ..) = history();
    for xid in 100..120 {
        world.commit(xid);
        world.send().unwrap();
    }
    let before = world.catalog();
    merge(&world.archive, &before, &Progress::default()).unwrap();
    flip(&world, world.catalog().objects.keys().find(|name| !before.objects.contains_key(*name)).unwrap());
    assert_eq!(world.stop(Target::Latest), world.end());
}

#[test]
fn refused_objects_block_nothing_else_and_a_verification_lists_them() {
    let (mut world, [first, second], _) = history();
    deny(&world, &Manifest::name(first.id));
    assert_eq!(world.stop(Target::Latest), world.end());
    deny(&world, &own_pack(&second, &first));
    let catalog = verify(&world.archive, world.now, &Progress::default()).unwrap();
    assert_eq!(catalog.damaged(), [own_pack(&second, &first), world.archive.path(&Manifest::name(first.id))]);
    world.backup().unwrap();
    assert_eq!(world.stop(Target::Latest), world.end());
}

#[test]
fn credentials_that_are_refused_everywhere_make_no_object_unusable() {
    let (world, [first, _], _) = history();
    deny(&world, "");
    assert!(world.archive.get(&Manifest::name(first.id)).unwrap_err().may_pass());
}

#[test]
fn the_spec_of_the_newest_epoch_counts() {
    let archive = World::new().archive;
    assert_eq!(archive.newest_spec().unwrap(), None);
    for (epoch, revision, spec) in [(1, 9, "a"), (2, 16, "b"), (2, 17, "b"), (1, 20, "deposed")] {
        archive.ensure_spec(Epoch(epoch), revision, &json!(spec)).unwrap();
    }
    assert_eq!((archive.newest_spec().unwrap(), archive.list("spec").unwrap().len()), (Some(json!("b")), 3));
}
