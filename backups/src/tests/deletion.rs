//! Retention, simulated: backups, deletions, failovers, crashes and wrong clocks in random order.

use super::memory::Fault;
use super::world::*;
use crate::catalog::{Catalog, Noted};
use crate::retention::expire_from;
use crate::{Progress, Result, Selection, expire, merge, plan_removal, publish};
use pgstead_types::Tick;
use pgstead_types::backups::Target;
use std::time::Duration;

pub const DAY_S: i64 = 24 * HOUR_S;

pub fn tidy(world: &World, schedule: &str, window: &str) -> Result<()> {
    expire(&world.archive, &schedule.parse().unwrap(), window.parse().unwrap(), world.now, &Progress::default())
        .map(drop)
}

pub fn daily_backups(days: usize) -> World {
    let mut world = World::new();
    for day in 0..days {
        world.pass(DAY_S);
        world.write(TABLE, &table(1, day));
        world.change(2 * SEGMENT);
        world.send().unwrap();
        world.change(SEGMENT);
        world.backup().unwrap();
    }
    world
}

#[test]
fn every_listed_backup_restores_and_the_window_holds_in_any_order_of_events() {
    for seed in 0..8 {
        let (mut world, mut random) = (daily_backups(1), Random(seed << 32));
        let (mut commits, mut frozen, mut taken) = (Vec::new(), None, 0);
        for step in 0..70 {
            world.pass(random.below(16) as i64 * HOUR_S);
            world.change(random.below(SEGMENT));
            commits.push((world.commit(step + 10), world.now));
            world.pass(1);
            world.write(TABLE, &[table(2, step as usize / 20), page(2, step as usize)].concat());
            let (action, crash) = (random.below(10), random.below(250) as i64);
            let (outcome, crashed) = world.store.clone().with_fault(Fault::Down, crash, || match action {
                0..3 => world.backup().map(|_| taken += 1),
                3 => world.copy().map(|manifest| frozen = Some(manifest)),
                _ => tidy(&world, "daily keep 2", "3d"),
            });
            assert!(outcome.is_ok() || crashed, "seed {seed}: {outcome:?}");
            match random.below(12) {
                0 => world.fail_over(world.end()),
                // It may be refused by now.
                1 => drop(frozen.take().map(|manifest| publish(&world.archive, &manifest))),
                _ => {}
            }
            world.send().unwrap();

            let catalog = world.catalog();
            assert_eq!(catalog.good().count(), catalog.backups.len(), "seed {seed}, step {step}");
            world.stop(Target::Backup(catalog.backups[random.below(catalog.backups.len())].manifest.id));
            commits.retain(|(_, time)| world.now.since(*time).as_secs() <= 3 * DAY_S as u64);
            assert_eq!(world.stop(Target::Time(commits[0].1)), commits[0].0, "seed {seed}, step {step}");
        }
        assert!(world.catalog().backups.len() < taken, "seed {seed}: nothing has expired");
    }
}

#[test]
fn nothing_goes_before_a_day_has_passed_or_after_the_policy_was_corrected() {
    let mut world = daily_backups(20);
    let size = world.catalog().size();
    tidy(&world, "daily keep 1", "1h").unwrap();
    world.pass(DAY_S - 1);
    tidy(&world, "daily keep 1", "1h").unwrap();
    assert_eq!(world.catalog().size(), size);
    world.pass(1);
    tidy(&world, "daily keep 3, weekly keep 3", "1h").unwrap();
    let catalog = world.catalog();
    assert_eq!(catalog.good().map(|backup| backup.id.as_uuid().as_u128()).collect::<Vec<_>>(), [0, 6, 13, 17, 18, 19]);
    assert!(catalog.size().0 < size.0 / 2);
    catalog.good().for_each(|backup| assert_eq!(world.stop(Target::Backup(backup.id)), backup.end.lsn));
}

#[test]
fn a_clock_that_jumps_a_year_expires_no_more_than_a_day_would() {
    let mut world = daily_backups(6);
    let first = world.catalog().restorable()[0].from;
    world.pass(365 * DAY_S);
    world.backup().unwrap();
    for _ in 0..2 {
        tidy(&world, "daily keep 2d", "7d").unwrap();
        world.pass(DAY_S);
    }
    assert_eq!(world.catalog().restorable().iter().map(|range| range.from).collect::<Vec<_>>(), [first]);
}

#[test]
fn the_last_good_backup_stays_behind_damaged_ones() {
    let mut world = daily_backups(3);
    for backup in world.catalog().good().skip(1) {
        world.archive.delete(&backup.contents.index.pack.name()).unwrap();
    }
    for _ in 0..3 {
        world.pass(100 * DAY_S);
        tidy(&world, "daily keep 1", "1h").unwrap();
    }
    assert_eq!(world.stop(Target::Latest), world.end());
}

#[test]
fn a_writer_whose_packs_are_listed_for_deletion_publishes_nothing() {
    let mut world = daily_backups(1);
    let frozen = world.copy().unwrap();
    tidy(&world, "daily keep 1", "1h").unwrap();
    assert!(publish(&world.archive, &frozen).unwrap_err().to_string().contains("retention"));
    assert_eq!(world.catalog().backups.len(), 1);
}

#[test]
fn merged_pieces_replace_small_ones_and_reach_the_same_commits() {
    let mut world = daily_backups(1);
    let ends: Vec<_> = (10..40).map(|xid| (xid, world.commit(xid), world.send().unwrap())).collect();
    merge(&world.archive, &world.catalog(), &Progress::default()).unwrap();
    for _ in 0..2 {
        tidy(&world, "daily keep 1", "7d").unwrap();
        world.pass(DAY_S);
    }
    assert_eq!(world.catalog().pieces().count(), 1);
    ends.into_iter().for_each(|(xid, end, _)| assert_eq!(world.stop(Target::Transaction(xid.into())), end));
}

#[test]
fn a_pack_that_is_put_back_days_later_brings_the_window_back() {
    let mut world = daily_backups(1);
    let first = world.catalog().backups.remove(0).manifest;
    let name = world.archive.path(&first.contents.index.pack.name());
    let pack = world.store.objects.lock().unwrap().remove(&name).unwrap();
    for _ in 0..3 {
        world.pass(DAY_S);
        world.change(2 * SEGMENT);
        world.backup().unwrap();
        tidy(&world, "daily keep 1", "7d").unwrap();
    }
    world.store.objects.lock().unwrap().insert(name, pack);
    assert_eq!(world.catalog().restorable().pop().unwrap().from, first.finished);
}

fn litter(number: u32) -> String {
    format!("packs/litter-{number:06}")
}

/// Each wake of a sleeping cluster adds a list. A walk through the lists for each object would take 5 billion steps here.
fn many_lists_that_miss_litter_seven(world: &World) -> Catalog {
    let mut catalog = world.catalog();
    for number in 0..100_000 {
        catalog.objects.insert(litter(number), 0);
        catalog.going.insert(format!("going/{number:06}"), Noted { at: world.now, names: [litter(number)].into() });
    }
    catalog.going.remove("going/000007");
    catalog
}

#[test]
fn removal_is_planned_quickly_among_many_lists_and_spares_an_unlisted_pack() {
    let world = daily_backups(1);
    let mut catalog = many_lists_that_miss_litter_seven(&world);
    catalog.objects.extend([(litter(6), 1), (litter(7), 10)]);
    let (schedule, window) = ("daily keep 1".parse().unwrap(), "1h".parse().unwrap());
    let expired = Selection::Expired { schedule, window, now: world.now };
    let without_litter = plan_removal(&world.catalog(), &expired).unwrap().size;
    let begun = Tick::now();
    let removal = plan_removal(&catalog, &expired).unwrap();
    assert!(Tick::now().since(begun) < Duration::from_secs(15));
    assert_eq!(removal.size.0, without_litter.0 + 1);
}

#[test]
fn retention_is_quick_among_many_lists_and_lists_no_object_twice() {
    let world = daily_backups(1);
    let catalog = many_lists_that_miss_litter_seven(&world);
    let (schedule, window) = ("daily keep 1".parse().unwrap(), "1h".parse().unwrap());
    let begun = Tick::now();
    expire_from(&world.archive, &catalog, (&schedule, window), world.now, &Progress::default()).unwrap();
    assert!(Tick::now().since(begun) < Duration::from_secs(15));
    let listed = world.catalog().going.into_values().flat_map(|list| list.names);
    assert_eq!(listed.filter(|name| name.contains("litter")).collect::<Vec<_>>(), [litter(7)]);
}
