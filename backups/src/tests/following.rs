//! A standby that is fed from an archive, with and without a delay.

use super::world::*;
use crate::{Ahead, Continuity, Progress, extend_wal};
use pgstead_types::backups::{Moment, Target};
use pgstead_types::{Lsn, Position};
use tempfile::TempDir;

fn standby(world: &mut World) -> (Position, TempDir) {
    let backup = world.backup().unwrap();
    (backup.end, world.restore(&Target::Backup(backup.id)).unwrap().1)
}

fn feed(world: &World, from: Position, until: Option<Moment>, into: &TempDir) -> Continuity {
    let ahead = Ahead::read(&world.archive, from, until).unwrap();
    ahead.fetch(&world.archive, into.path(), &Progress::default()).unwrap();
    ahead.continuity
}

fn assert_ends_at(world: &World, from: Position, stop: Lsn, into: &TempDir) {
    for part in world.chain.by_segment(Lsn(from.lsn.0 - 1)..stop) {
        let name = world.segment_path(part.start, stop);
        assert!(std::fs::read(into.path().join(&name)).unwrap() == world.segment(part.start, stop), "{name} differs");
    }
    assert!(!into.path().join(world.segment_path(world.chain.segment(stop).end, Lsn(u64::MAX))).exists());
}

#[test]
fn a_delayed_standby_has_exactly_the_commits_that_are_old_enough_in_any_history() {
    for seed in 0..10 {
        let (mut world, mut random, mut commits) = (World::new(), Random(seed << 32), Vec::new());
        let (mut at, into) = standby(&mut world);
        for xid in 10..40 {
            world.change(random.below(SEGMENT));
            commits.push((world.commit(xid), world.now));
            match random.below(6) {
                0 => world.fail_over(world.end()),
                1 | 2 => drop(world.send().unwrap()),
                _ => {}
            }
        }
        world.send().unwrap();
        for (end, time) in commits.into_iter().filter(|_| random.below(3) == 0) {
            assert_eq!(feed(&world, at, Some(time), &into), Continuity::Continues);
            assert_ends_at(&world, at, end, &into);
            at = world.chain.ending(end);
            assert!(!Ahead::read(&world.archive, at, Some(time)).unwrap().is_due());
        }
        feed(&world, at, None, &into);
        assert_ends_at(&world, at, world.end(), &into);
    }
}

#[test]
fn abandoned_and_expired_wal_are_told_apart() {
    let mut world = World::new();
    let (start, into) = standby(&mut world);
    let fork = world.commit(10);
    world.send().unwrap();
    world.commit(11);
    let ahead = world.send().unwrap();
    world.fail_over(fork);
    world.change(200);
    world.send().unwrap();
    assert_eq!(feed(&world, ahead, None, &into), Continuity::Abandoned);
    let next = world.catalog().pieces().find(|piece| piece.to == fork).unwrap();
    world.archive.delete(&next.name()).unwrap();
    assert_eq!(feed(&world, start, None, &into), Continuity::Gap);
    assert_ends_at(&world, start, start.lsn, &into);
}

#[test]
fn a_copy_is_extended_to_a_stop_unless_it_has_passed_it() {
    let mut world = World::new();
    let (start, into) = standby(&mut world);
    let (first, second, _) = (world.commit(10), world.commit(11), world.commit(12));
    world.send().unwrap();
    let extend = |stop| extend_wal(&world.archive, start, world.chain.ending(stop), into.path(), &Progress::default());
    extend(second).and_then(|()| extend(second)).unwrap();
    assert_ends_at(&world, start, second, &into);
    assert!(extend(first).unwrap_err().to_string().contains("beyond"));
}
