//! Backups that are kept: against retention, removals, crashes, and a retention that runs at the same time.

use super::deletion::{DAY_S, daily_backups, tidy};
use super::memory::Fault;
use super::world::*;
use crate::retention::expire_from;
use crate::{Catalog, Manifest, Progress, Result, Selection, keep, merge, plan_removal, release, remove};
use pgstead_types::BackupId;
use pgstead_types::backups::Target;

fn id(number: u128) -> BackupId {
    BackupId::from_u128(number)
}

fn keep_now(world: &World, backup: BackupId) -> Result<()> {
    keep(&world.archive, &Catalog::read(&world.archive)?, backup).map(drop)
}

fn good(world: &World) -> Vec<u128> {
    world.catalog().good().map(|backup| backup.id.as_uuid().as_u128()).collect()
}

/// Runs retention with the shortest policy, once a day.
fn let_days_pass(world: &mut World, days: usize) {
    for _ in 0..days {
        world.pass(DAY_S);
        tidy(world, "daily keep 1", "1h").unwrap();
    }
}

#[test]
fn a_kept_increment_restores_when_all_around_it_has_expired_and_expires_when_it_is_released() {
    let mut world = World::new();
    for day in 0..5 {
        world.pass(DAY_S);
        // Backup 2 needs the packs of its parents, and no later backup does.
        world.write(TABLE, &[table(8, day / 3), page(8, day)].concat());
        world.change(2 * SEGMENT);
        world.send().unwrap();
        world.change(SEGMENT);
        world.backup().unwrap();
        world.fail_over(world.end());
    }
    world.send().unwrap();
    // It is on a list already.
    let_days_pass(&mut world, 1);
    keep_now(&world, id(2)).unwrap();
    keep_now(&world, id(2)).unwrap();
    let_days_pass(&mut world, 3);
    assert_eq!((good(&world), world.catalog().restorable().len()), (vec![2, 4], 2));
    assert!(world.catalog().damaged().is_empty());
    world.stop(Target::Backup(id(2)));

    let refusal = plan_removal(&world.catalog(), &Selection::Named([id(2)].into())).unwrap_err();
    assert!(refusal.to_string().contains("--undo"), "{refusal}");
    release(&world.archive, id(2)).unwrap();
    let_days_pass(&mut world, 1);
    assert_eq!(good(&world), [2, 4], "it gets its day of grace");
    let_days_pass(&mut world, 1);
    assert_eq!(good(&world), [4]);
}

#[test]
fn every_kept_backup_restores_in_any_order_of_events() {
    for seed in 0..6 {
        let (mut world, mut random, mut kept) = (daily_backups(2), Random(seed << 32), Vec::new());
        for step in 0..60 {
            world.pass(random.below(30) as i64 * HOUR_S);
            world.change(random.below(2 * SEGMENT));
            world.write(TABLE, &[table(2, step / 10), page(2, step)].concat());
            let catalog = world.catalog();
            let chosen = catalog.backups[random.below(catalog.backups.len())].manifest.id;
            let (schedule, window) = ("daily keep 1".parse().unwrap(), "1h".parse().unwrap());
            let (action, crash, now) = (random.below(12), random.below(200) as i64, world.now);
            let selection = if action == 6 {
                Selection::Named([chosen].into())
            } else {
                Selection::Expired { schedule, window, now }
            };
            // An error is a refusal or the crash.
            let _ = world.store.clone().with_fault(Fault::Down, crash, || match action {
                0..4 => world.backup().map(drop),
                4 => keep_now(&world, chosen).map(|()| kept.push(chosen)),
                5 => merge(&world.archive, &catalog, &Progress::default()),
                6 | 7 => match plan_removal(&catalog, &selection)? {
                    removal if removal.takes_last => Ok(()),
                    removal => remove(&world.archive, &catalog, &removal, &Progress::default()),
                },
                _ => tidy(&world, "daily keep 1", "1h"),
            });
            if random.below(12) == 0 {
                world.fail_over(world.end());
            }
            world.send().unwrap();
            for backup in &kept {
                assert!(world.restore(&Target::Backup(*backup)).is_ok(), "seed {seed}, step {step}");
            }
        }
        assert!(!kept.is_empty(), "seed {seed}: nothing was kept");
    }
}

#[test]
fn a_retention_that_has_not_seen_the_mark_spares_the_backup_wherever_it_is_killed() {
    let mut world = daily_backups(3);
    let_days_pass(&mut world, 1);
    world.pass(DAY_S);
    let stale = world.catalog();
    keep_now(&world, id(0)).unwrap();
    let objects = world.store.objects.lock().unwrap().clone();
    let (schedule, window) = ("daily keep 1".parse().unwrap(), "1h".parse().unwrap());
    for call in 0.. {
        world.store.objects.lock().unwrap().clone_from(&objects);
        let run = || expire_from(&world.archive, &stale, (&schedule, window), world.now, &Progress::default());
        let (outcome, _) = world.store.with_fault(Fault::Down, call, run);
        world.stop(Target::Backup(id(0)));
        if outcome.is_ok() {
            break;
        }
    }
    assert!(!world.archive.list("backups").unwrap().contains_key(&Manifest::name(id(0))), "only the mark is left");
    let_days_pass(&mut world, 3);
    world.stop(Target::Backup(id(0)));
    assert_eq!(release(&world.archive, id(0)).unwrap().good().count(), 2);
}

#[test]
fn a_backup_is_not_reported_as_kept_once_its_manifest_is_gone_and_a_planned_removal_yields() {
    let world = daily_backups(3);
    let stale = world.catalog();
    world.archive.delete(&Manifest::name(id(0))).unwrap();
    assert!(keep(&world.archive, &stale, id(0)).unwrap_err().to_string().contains("being deleted"));

    let removal = plan_removal(&stale, &Selection::Named([id(1)].into())).unwrap();
    keep_now(&world, id(1)).unwrap();
    assert!(remove(&world.archive, &stale, &removal, &Progress::default()).is_err());
    world.stop(Target::Backup(id(1)));
}

#[test]
fn a_kept_backup_that_lacks_wal_keeps_the_rest_until_the_piece_is_put_back() {
    let mut world = daily_backups(1);
    for _ in 0..2 {
        world.pass(DAY_S);
        world.change(3 * SEGMENT);
        world.send().unwrap();
        world.backup().unwrap();
    }
    keep_now(&world, id(1)).unwrap();
    let backup = world.catalog().backups.remove(1).manifest;
    let spans = world.catalog().wal_for(&backup, backup.end.lsn).unwrap();
    assert!(spans.len() > 1);
    let name = world.archive.path(&spans[0].piece.name());
    let piece = world.store.objects.lock().unwrap().remove(&name).unwrap();
    let_days_pass(&mut world, 3);
    world.store.objects.lock().unwrap().insert(name, piece);
    world.stop(Target::Backup(id(1)));
}

#[test]
fn a_kept_backup_whose_manifest_is_damaged_stops_all_deletion_until_its_mark_stands_in() {
    let mut world = daily_backups(3);
    keep_now(&world, id(0)).unwrap();
    let name = world.archive.path(&Manifest::name(id(0)));
    world.store.objects.lock().unwrap().get_mut(&name).unwrap()[20] ^= 1;
    let (schedule, window, now) = ("daily keep 1".parse().unwrap(), "1h".parse().unwrap(), world.pass(DAY_S));
    for selection in [Selection::Expired { schedule, window, now }, Selection::Named([id(0)].into())] {
        assert!(plan_removal(&world.catalog(), &selection).is_err(), "{selection:?}");
    }
    assert!(tidy(&world, "daily keep 1", "1h").is_err());
    world.store.objects.lock().unwrap().remove(&name);
    let_days_pass(&mut world, 2);
    assert_eq!(good(&world), [0, 2]);
    world.stop(Target::Backup(id(0)));
}

/// Version 0.2.0 reads every object in `backups` as a manifest, and refuses all deletions if one does not parse.
#[test]
fn a_mark_lies_among_the_manifests_and_does_not_parse_as_one() {
    let world = daily_backups(1);
    keep_now(&world, id(0)).unwrap();
    let stored = world.archive.list("backups").unwrap();
    let parses: Vec<bool> = stored.keys().map(|name| world.archive.get_json::<Manifest>(name).is_ok()).collect();
    assert_eq!(parses, [true, false]);
}
