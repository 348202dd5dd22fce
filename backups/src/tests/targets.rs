//! Where restores stop, across failovers, gaps and wrong clocks.

use super::world::*;
use crate::wal::piece::Alive;
use crate::wal::records::Records;
use pgstead_types::backups::Target;
use pgstead_types::{Lsn, Position, Tick, Timeline};
use std::time::Duration;

#[test]
fn every_commit_of_a_random_history_is_reached_by_its_time_its_position_and_its_id() {
    for seed in 0..6 {
        let (mut world, mut random, mut notes) = (World::new(), Random(seed << 32), Vec::new());
        world.backup().unwrap();
        for xid in 10..40 {
            let before = world.change(random.below(SEGMENT * 3 / 2));
            notes.push((xid, before, world.commit(xid), world.now));
            world.pass(1);
            match random.below(6) {
                0 => drop(world.backup().unwrap()),
                1 => drop(world.send().unwrap()),
                // The repository has a commit that the next leader lacks.
                2 => {
                    let fork = world.end();
                    world.commit(999);
                    world.send().unwrap();
                    world.fail_over(fork);
                }
                // This leader has sent nothing.
                3 => world.fail_over(world.end()),
                _ => {}
            }
        }
        world.send().unwrap();
        for (xid, before, end, time) in notes {
            for target in [Target::Time(time), Target::Position(Lsn(end.0)), Target::Transaction(xid.into())] {
                assert_eq!(world.stop(target), end, "seed {seed}");
            }
            assert_eq!(world.stop(Target::BeforeTransaction(xid.into())), before);
            assert_eq!(world.stop(Target::Position(Lsn(end.0 - 1))), before);
        }
        assert!(world.refusal(Target::Transaction(999)).contains("no commit"));
        assert_eq!(world.stop(Target::Latest), world.end());
    }
}

#[test]
fn no_restore_stops_before_its_backup_ends_or_beyond_what_was_sent() {
    let mut world = World::new();
    let (early, _) = (world.now, world.pass(5));
    let backup = world.backup().unwrap();
    for target in [Target::Time(early), Target::Position(backup.start), Target::Time(world.pass(HOUR_S))] {
        assert!(world.refusal(target).contains(&format!("from {}", backup.finished)));
    }
    // An idle hour is restorable once the leader has said that it was idle.
    world.send().unwrap();
    assert_eq!(world.stop(Target::Time(world.now)), backup.end.lsn);
}

#[test]
fn a_deposed_leader_that_wakes_changes_no_restore() {
    let mut world = World::new();
    let fork = world.backup().unwrap().end.lsn;
    let (mut old, lost) = (world.sender().unwrap(), world.commit(50));
    world.fail_over(fork);
    world.commit(51);
    world.send().unwrap();
    old.send(lost).unwrap().unwrap();
    old.note_alive(world.pass(HOUR_S)).unwrap();
    assert_eq!(world.stop(Target::Latest), world.end());
    assert!(world.refusal(Target::Time(world.now)).contains("cannot be restored"));
}

/// Each wake of a sleeping cluster adds a timeline. A walk through all of them for each sign would take 5 billion steps here.
#[test]
fn the_last_sign_of_life_is_found_quickly_among_many_timelines() {
    let mut world = World::new();
    let mut end = world.backup().unwrap().end;
    let mut catalog = world.catalog();
    let sign = |end| Alive { end, at: world.now };
    for _ in 0..100_000 {
        let (fork, behind) = (Position { lsn: Lsn(end.lsn.0 + 8), ..end }, Lsn(end.lsn.0 + 16));
        catalog.chain.forks.push(fork);
        end = Position { timeline: Timeline(end.timeline.0 + 1), lsn: behind };
        catalog.objects.insert(sign(end).name(), 0);
    }
    catalog.chain.timeline = end.timeline;
    let begun = Tick::now();
    assert_eq!(catalog.alive(), Some(sign(end)));
    assert!(Tick::now().since(begun) < Duration::from_secs(15));
}

#[test]
fn wal_that_is_gone_or_damaged_is_a_gap_that_no_restore_crosses() {
    for harm in [|path| std::fs::remove_file(path), |path| std::fs::write(path, [1; SEGMENT])] {
        let mut world = World::new();
        world.backup().unwrap();
        let before = (world.commit(10), world.now);
        world.change(3 * SEGMENT);
        world.commit(11);
        harm(world.path(&world.segment_path(Lsn(SEGMENT as u64), world.end()))).unwrap();
        world.send().unwrap();
        for target in [Target::Latest, Target::Transaction(11), Target::Time(world.now)] {
            assert!(world.refusal(target).contains(&format!("to {}", before.1)));
        }
        world.backup().unwrap();
        assert_eq!((world.stop(Target::Time(before.1)), world.stop(Target::Latest)), (before.0, world.end()));
    }
}

#[test]
fn a_time_that_came_twice_is_refused_with_both_positions() {
    let mut world = World::new();
    world.backup().unwrap();
    let first = world.commit(10);
    world.pass(HOUR_S);
    world.commit(11);
    world.pass(-HOUR_S);
    let second = world.commit(12);
    world.send().unwrap();
    assert!(world.refusal(Target::Time(world.now)).contains(&format!("--position {first} or --position {second}")));
}

#[test]
fn wal_with_any_byte_changed_yields_only_records_that_were_written() {
    let (mut world, mut random) = (World::new(), Random(0));
    for xid in 10..200 {
        world.change(random.below(100));
        world.commit(xid);
    }
    let whole = std::fs::read(world.path(&world.segment_path(Lsn(0), world.end()))).unwrap();
    let read = |bytes: &[u8]| {
        Records::new(bytes, Lsn(0), world.chain.segment_size)
            .filter(|record| record.time().is_some())
            .collect::<Vec<_>>()
    };
    let written = read(&whole);
    assert_eq!(written.len(), 191);
    for _ in 0..1000 {
        let mut bytes = whole[..1 + random.below(whole.len())].to_vec();
        let at = random.below(bytes.len());
        bytes[at] = random.below(256) as u8;
        assert!(read(&bytes).iter().all(|record| written.binary_search_by_key(&record.end, |one| one.end).is_ok()));
    }
}
