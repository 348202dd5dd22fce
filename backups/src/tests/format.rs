//! A repository of each format version is stored here, and every later build must restore it. These files are never written again.

use super::world::*;
use crate::Repository;
use base64::prelude::{BASE64_STANDARD, Engine};
use pgstead_types::backups::Target;
use std::collections::BTreeMap;

/// What the stored repositories hold: a full backup, an increment, a failover and a commit.
fn history() -> World {
    let mut world = World::new();
    world.archive.note_name("app").unwrap();
    for seed in 0..2 {
        world.write(TABLE, &[table(2, 0), page(2, seed), vec![0; 1 << 20]].concat());
        world.backup().unwrap();
    }
    world.fail_over(world.end());
    world.commit(10);
    world.send().unwrap();
    world
}

#[test]
fn a_repository_of_version_1_restores() {
    restores(include_str!("../../stored/1.json"));
}

/// Commit bce2dfa wrote this repository. It also has the result of a verification, and a list of objects that retention will delete.
#[test]
fn a_repository_of_release_0_2_0_restores() {
    restores(include_str!("../../stored/1-by-0.2.0.json"));
}

fn restores(stored: &str) {
    let mut world = history();
    let objects: BTreeMap<String, String> = serde_json::from_str(stored).unwrap();
    for (name, bytes) in objects {
        world.write(&format!("stored/{name}"), &BASE64_STANDARD.decode(bytes).unwrap());
    }
    let record = Repository::unlock("old", &at(&world.path("stored")), Some(&KEY)).unwrap();
    world.archive = Repository::open(&record).unwrap().find("app").unwrap().unwrap();
    assert_eq!((world.stop(Target::Time(world.now)), world.catalog().good().count()), (world.end(), 2));

    world.write("stored/FORMAT", br#"{"reads": 2}"#);
    assert!(world.refusal(Target::Latest).contains("upgrade pgstead"));
}
