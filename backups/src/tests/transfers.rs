//! A copy that resumes ends equal to its source, whatever it began with.

use super::world::{Random, TABLE, World, folder, page, table};
use crate::base_format::pages::PAGE;
use crate::transfer::{PagesAsked, list_data, list_wal, receive_data, receive_wal, send_pages};
use crate::{Error, Progress, Result};
use pgstead_types::{Lsn, Timeline};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

fn contents(root: &Path, below: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(root.join(below)).unwrap().map(std::io::Result::unwrap) {
        let path = below.join(entry.file_name());
        if entry.path().is_dir() && path != Path::new("pg_wal") {
            all.extend(contents(root, &path));
        } else if entry.path().is_file() && path != Path::new("global/pg_control") {
            all.insert(path, fs::read(entry.path()).unwrap());
        }
    }
    all
}

/// Returns the bytes that were sent. The line breaks after `answers_max` answers.
fn transfer(world: &World, into: &Path, answers_max: usize) -> Result<usize> {
    let (root, answers, bytes) = (world.root(), AtomicUsize::new(0), AtomicUsize::new(0));
    let fetch = |asked: PagesAsked| {
        if answers.fetch_add(1, Relaxed) >= answers_max {
            return Err(Error::Stopped);
        }
        let answer = send_pages(root, &asked, &Progress::default())?;
        bytes.fetch_add(answer.len(), Relaxed);
        Ok(answer)
    };
    receive_data(into, &list_data(root)?, &fetch, &Progress::default()).map(|()| bytes.load(Relaxed))
}

#[test]
fn interrupted_copies_of_a_changing_source_end_equal_to_it() {
    for seed in 0..6 {
        let (world, into, mut random) = (World::new(), folder(), Random(seed << 32));
        for round in 0..5 {
            for file in 0..3 {
                let name = format!("base/{}/{}", 5 + random.below(2), 20_000 + file);
                match random.below(4) {
                    0 => drop(fs::remove_file(world.path(&name))),
                    1 => world.write(&name, &table(random.below(3), round)),
                    _ => world.write(&name, &table(120 + random.below(150), random.below(2))),
                }
            }
            world.write("pg_logical/replorigin_checkpoint", &vec![round as u8; random.below(2 * PAGE)]);
            let _ = transfer(&world, into.path(), random.below(3));
        }
        fs::create_dir_all(into.path().join("base/99")).unwrap();
        fs::write(into.path().join("base/99/1"), "of a dropped database").unwrap();
        transfer(&world, into.path(), usize::MAX).unwrap();
        assert!(contents(into.path(), Path::new("")) == contents(world.data.path(), Path::new("")), "seed {seed}");
    }
}

#[test]
fn only_missing_and_changed_pages_are_sent() {
    let (world, into, mut pages) = (World::new(), folder(), table(400, 1));
    world.write(TABLE, &pages);
    let whole = transfer(&world, into.path(), usize::MAX).unwrap();
    fs::File::options().write(true).open(into.path().join(TABLE)).unwrap().set_len(360 * PAGE as u64 + 9).unwrap();
    pages[7 * PAGE..8 * PAGE].copy_from_slice(&page(7, 2));
    world.write(TABLE, &pages);
    let rest = transfer(&world, into.path(), usize::MAX).unwrap();
    assert!(rest < whole / 8, "{rest} of {whole} bytes");
    assert!(fs::read(into.path().join(TABLE)).unwrap() == pages);
}

#[test]
fn a_damaged_page_is_refused_although_the_copy_has_it_already() {
    let (world, into, mut pages) = (World::new(), folder(), table(3, 1));
    pages[PAGE + 100] ^= 1;
    world.write(TABLE, &pages);
    fs::create_dir_all(into.path().join("base/5")).unwrap();
    fs::write(into.path().join(TABLE), &pages).unwrap();
    let refused = transfer(&world, into.path(), usize::MAX);
    assert!(matches!(refused, Err(Error::Corrupt { block: 1, .. })), "{refused:?}");
}

#[test]
fn files_that_change_after_the_listing_are_taken_as_replay_expects() {
    let (world, into) = (World::new(), folder());
    world.write(TABLE, &table(200, 1));
    world.write("pg_twophase/000002E5", b"prepared");
    world.write("global/pg_filenode.map", b"old");
    let (root, listing) = (world.root(), list_data(world.root()).unwrap());
    fs::remove_file(world.path(TABLE)).unwrap();
    fs::remove_file(world.path("pg_twophase/000002E5")).unwrap();
    world.write("global/pg_filenode.map", b"longer");
    let fetch = |asked: PagesAsked| send_pages(root, &asked, &Progress::default());
    receive_data(into.path(), &listing, &fetch, &Progress::default()).unwrap();
    assert!(fs::read(into.path().join(TABLE)).unwrap() == vec![0; 200 * PAGE]);
    assert!(!into.path().join("pg_twophase/000002E5").exists());
    assert_eq!(fs::read(into.path().join("global/pg_filenode.map")).unwrap(), b"longer");
}

#[test]
fn a_segment_that_the_source_has_removed_fails_the_copy() {
    let (world, into, segment) = (World::new(), folder(), vec![1; 2 << 20]);
    for name in ["000000090000000000000001", "000000090000000000000002", "000000090000000000000003"] {
        world.write(&format!("pg_wal/{name}"), &segment);
    }
    let root = world.root();
    let list = |from: u64| list_wal(root, Timeline(9), Lsn(from)..Lsn(6 << 20));
    assert!(list(0).unwrap_err().to_string().contains("000000090000000000000000"));
    let (listing, fetch) = (list(3 << 20).unwrap(), |asked: PagesAsked| send_pages(root, &asked, &Progress::default()));
    receive_wal(into.path(), &listing, &fetch, &Progress::default()).unwrap();
    assert_eq!(contents(&into.path().join("pg_wal"), Path::new("")).len(), 2);
    fs::remove_file(world.path("pg_wal/000000090000000000000001")).unwrap();
    assert!(receive_wal(into.path(), &listing, &fetch, &Progress::default()).is_err());
}
