//! A snapshot stands in for a backup only if all its WAL lies on the way to the stop. A copy stays within its room.

use super::world::*;
use crate::*;
use pgstead_types::{BackupId, Lsn};
use std::fs;
use tempfile::TempDir;

fn backed_up() -> (World, BackupId) {
    let mut world = World::new();
    let backup = Manifest { control: vec![7; 48], ..world.copy().unwrap() };
    publish(&world.archive, &backup).unwrap();
    (world, backup.id)
}

/// Of a member whose last checkpoint began at `redo`.
fn snapshot(world: &World, redo: Lsn) -> TempDir {
    let into = folder();
    ["global", "pg_wal"].iter().for_each(|name| fs::create_dir(into.path().join(name)).unwrap());
    fs::write(into.path().join("global/pg_control"), [&[7; 40][..], &redo.0.to_le_bytes()].concat()).unwrap();
    for file in fs::read_dir(world.path("pg_wal")).unwrap().flatten() {
        fs::copy(file.path(), into.path().join("pg_wal").join(file.file_name())).unwrap();
    }
    into
}

/// The position at which the WAL in the snapshot then ends.
fn prepare(world: &World, backup: BackupId, snapshot: &TempDir, stop: Lsn) -> Result<Lsn> {
    world.send()?;
    let done =
        restore_on_snapshot(&world.archive, backup, world.chain.ending(stop), snapshot.path(), &Progress::default());
    assert_eq!(snapshot.path().join("recovery.signal").exists(), done.is_ok());
    done?;
    let Some(Shortcut::Snapshot { start, stop }) = Shortcut::find(snapshot.path())? else { panic!("there is no note") };
    for part in world.chain.by_segment(start..stop.lsn) {
        let name = world.segment_path(part.start, stop.lsn);
        assert!(fs::read(snapshot.path().join(&name)).unwrap() == world.segment(part.start, stop.lsn), "{name}");
    }
    Ok(stop.lsn)
}

#[test]
fn no_replay_stops_before_the_end_of_a_snapshot_or_takes_a_later_commit() {
    for seed in 0..40 {
        let ((mut world, backup), mut random) = (backed_up(), Random(seed << 20));
        let (redo, mut ends, mut commits) = (world.end(), Vec::new(), Vec::new());
        let mut write = |world: &mut World| {
            for _ in 0..6 {
                match random.below(3) {
                    0 => commits.push(world.commit(10)),
                    _ => _ = world.change(random.below(SEGMENT)),
                }
                ends.push(world.end());
            }
        };
        write(&mut world);
        let (end, copies) = (world.end(), Vec::from_iter((0..12).map(|_| snapshot(&world, redo))));
        world.fail_over(end);
        write(&mut world);
        for (stop, copy) in ends.into_iter().zip(&copies) {
            let is_too_late = commits.iter().any(|commit| stop < *commit && *commit <= end);
            let expected = (!is_too_late).then_some(stop.max(end));
            for attempt in 0..2 {
                assert_eq!(prepare(&world, backup, copy, stop).ok(), expected, "seed {seed}, attempt {attempt}");
            }
        }
    }
}

#[test]
fn a_snapshot_from_within_a_drop_database_is_refused() {
    for database in [0_u32, 5] {
        let (mut world, backup) = backed_up();
        let (redo, stop) = (world.end(), world.commit(10));
        // An update in place of one block: its header, tablespace, database, file and number.
        world.record((10, 0x70), 0, [0, 1664, database, 1262, 0].map(u32::to_le_bytes).as_flattened());
        assert_eq!(prepare(&world, backup, &snapshot(&world, redo), stop).is_ok(), database != 0);
    }
}

#[test]
fn a_snapshot_with_abandoned_wal_or_of_another_cluster_is_refused() {
    let (mut world, backup) = backed_up();
    let redo = world.end();
    let fork = world.commit(10);
    let foreign = snapshot(&world, redo);
    fs::write(foreign.path().join("global/pg_control"), [8; 48]).unwrap();
    world.change(100);
    let abandoned = snapshot(&world, redo);
    world.fail_over(fork);
    world.change(1000);
    let stop = world.commit(11);
    let without_wal = snapshot(&world, stop);
    for (copy, why) in [(abandoned, "abandoned"), (foreign, "system identifier"), (without_wal, "lacks its own WAL")] {
        let refusal = prepare(&world, backup, &copy, stop).unwrap_err().to_string();
        assert!(refusal.contains(why), "{refusal}");
    }
}

#[test]
fn a_copy_without_room_is_refused_before_it_takes_any() {
    let ((world, backup), into, progress) = (backed_up(), folder(), Progress::default());
    let stop = world.send().unwrap();
    let within = |room| {
        let limits = Limits { room: Some(pgstead_types::Bytes(room)), ..Limits::default() };
        restore_within(&world.archive, backup, stop, &limits, into.path(), &progress)
    };
    assert!(within(20_000).unwrap_err().to_string().contains("make room"));
    assert_eq!(progress.done().bytes.0, 0);
    within(50_000).unwrap();
}
