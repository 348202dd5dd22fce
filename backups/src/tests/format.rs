//! A repository of each format version is stored here, and every later build must restore it. These files are never written again.

use super::world::*;
use crate::wal::index::Indexed;
use crate::{Catalog, Repository};
use base64::prelude::{BASE64_STANDARD, Engine};
use pgstead_types::Lsn;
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

/// These objects are from the repository of a real cluster. The packs, the WAL and the manifests are left out, so the mark must stand in
/// for its manifest. One transaction deleted 700 rows of a table, and the next one updated 30.
#[test]
fn the_mark_of_a_kept_backup_and_the_wal_index_of_release_1_0_0_are_read() {
    let world = World::new();
    unpack(&world, include_str!("../../stored/1-by-1.0.0.json"));
    let record = Repository::unlock("old", &at(&world.path("stored")), None).unwrap();
    let archive = Repository::open(&record).unwrap().find("app").unwrap().unwrap();
    let catalog = Catalog::read(&archive).unwrap();

    let [backup] = &catalog.backups[..] else { panic!("{:?}", catalog.backups) };
    assert!(catalog.kept.iter().eq([&backup.manifest.id]));
    assert_eq!((backup.manifest.start, backup.manifest.end.lsn), (Lsn(0x300_0028), Lsn(0x400_0000)));

    let indexed = catalog.objects.keys().find_map(|name| Indexed::parse(name)).unwrap();
    let extracts = indexed.read(&archive).unwrap();
    assert_eq!((extracts.len(), extracts[0].from, extracts[12].to), (13, indexed.from, indexed.to));
    assert_eq!(extracts.iter().map(|extract| extract.records.len()).sum::<usize>(), 46);
    let counts = extracts.iter().flat_map(|extract| &extract.counts);
    let rows: Vec<_> = counts.map(|count| (count.xid, count.relation.file, count.deleted, count.updated)).collect();
    assert_eq!(rows, [(766, 16385, 700, 0), (767, 16385, 0, 30)]);
}

fn unpack(world: &World, stored: &str) {
    let objects: BTreeMap<String, String> = serde_json::from_str(stored).unwrap();
    for (name, bytes) in objects {
        world.write(&format!("stored/{name}"), &BASE64_STANDARD.decode(bytes).unwrap());
    }
}

fn restores(stored: &str) {
    let mut world = history();
    unpack(&world, stored);
    let record = Repository::unlock("old", &at(&world.path("stored")), Some(&KEY)).unwrap();
    world.archive = Repository::open(&record).unwrap().find("app").unwrap().unwrap();
    assert_eq!((world.stop(Target::Time(world.now)), world.catalog().good().count()), (world.end(), 2));

    world.write("stored/FORMAT", br#"{"reads": 2}"#);
    assert!(world.refusal(Target::Latest).contains("upgrade pgstead"));
}
