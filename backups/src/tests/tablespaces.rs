//! No restore replays a record that creates a tablespace.

use super::world::*;
use crate::{Progress, find_tablespaces, merge, publish, verify};
use pgstead_types::Lsn;
use pgstead_types::backups::{Moment, Target};

impl World {
    /// Returns where the record begins. The commit follows a second later.
    fn create_tablespace(&mut self, path: &str) -> Lsn {
        let (begin, data) = (self.end(), [&[1, 64, 0, 0], path.as_bytes(), &[0]].concat());
        self.record((5, 0), 0, &[&[255, data.len() as u8][..], &data].concat());
        self.commit(11);
        begin
    }

    /// As version 0.2.0 has stored it.
    fn remove_marks(&self) {
        self.store.objects.lock().unwrap().retain(|name, _| !name.contains("/tablespaces/"));
    }
}

/// A backup, an idle hour, a tablespace and later commits. Returns the record's position, and a time in the idle hour.
fn with_tablespace() -> (World, Lsn, Moment) {
    let mut world = World::new();
    world.backup().unwrap();
    world.commit(10);
    world.send().unwrap();
    let idle = world.pass(HOUR_S);
    let record = world.create_tablespace("/srv/slow");
    for xid in 12..40 {
        world.commit(xid);
        world.send().unwrap();
    }
    (world, record, idle)
}

#[test]
fn the_range_ends_before_the_record_and_begins_again_with_the_next_backup() {
    let (mut world, record, idle) = with_tablespace();
    merge(&world.archive, &world.catalog(), &Progress::default()).unwrap();
    let later = [Target::Time(world.now), Target::Transaction(11), Target::Position(world.end())];
    assert!(world.catalog().ends_at_tablespace() && world.catalog().current().is_none());
    assert!(world.refusal(Target::Latest).contains(&format!("CREATE TABLESPACE at {record}")));

    // It starts in the segment that has the record.
    world.pass(1);
    world.backup().unwrap();
    for target in later {
        assert!(world.refusal(target).contains("CREATE TABLESPACE"));
    }
    assert_eq!((world.stop(Target::Time(idle)), world.stop(Target::Position(record))), (record, record));
    assert_eq!(world.stop(Target::Latest), world.end());
    let catalog = world.catalog();
    let ends: Vec<_> = catalog.restorable().iter().map(|range| range.until).collect();
    assert_eq!(ends, [Moment(idle.0 + 999_999), world.now]);
    assert_eq!(catalog.gap("7d".parse().unwrap(), world.now), None);
}

#[test]
fn a_record_without_a_mark_fails_the_restore_and_is_marked_by_a_search_or_a_verification() {
    let (world, record, _) = with_tablespace();
    world.remove_marks();
    let into = folder();
    // The second attempt resumes the first.
    for _ in 0..2 {
        let refusal = world.restore_into(&Target::Latest, &into, &Progress::default()).unwrap_err();
        assert!(refusal.to_string().contains(&format!("--position {record}")), "{refusal}");
    }
    assert_eq!(world.restore_into(&Target::Position(record), &into, &Progress::default()).unwrap(), record);

    assert!(find_tablespaces(&world.archive, &world.catalog(), &Progress::default()).unwrap().ends_at_tablespace());
    world.remove_marks();
    assert!(verify(&world.archive, world.now, &Progress::default()).unwrap().ends_at_tablespace());
}

#[test]
fn a_backup_during_which_a_tablespace_came_and_went_is_not_published() {
    let mut world = World::new();
    let mut manifest = world.copy().unwrap();
    world.create_tablespace("/srv/slow");
    manifest.end = world.send().unwrap();
    assert!(publish(&world.archive, &manifest).unwrap_err().to_string().contains("a tablespace was created"));
}

#[test]
fn an_abandoned_record_and_a_tablespace_inside_the_data_directory_stop_no_restore() {
    let (mut world, record, _) = with_tablespace();
    world.fail_over(record);
    world.create_tablespace("");
    world.send().unwrap();
    assert_eq!(world.stop(Target::Latest), world.end());
}
