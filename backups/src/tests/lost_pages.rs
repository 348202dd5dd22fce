//! Pages that a member has lost never replace the good pages of the last backup.

use super::changes::RELATION;
use super::world::*;
use crate::base_format::pages::{PAGE, checksum};
use crate::{Error, Progress, Result, Reuse, copy, publish};
use pgstead_types::Lsn;
use pgstead_types::backups::Target;

const PAGES: usize = 200;
const OTHER: &str = "base/5/20000";

fn page_changed_at(block: usize, lsn: Lsn) -> Vec<u8> {
    let mut bytes = page(block, 0);
    bytes[..8].copy_from_slice(&lsn.0.rotate_left(32).to_le_bytes());
    let sum = checksum(&bytes, block as u64);
    bytes[8..10].copy_from_slice(&sum.to_le_bytes());
    bytes
}

impl World {
    /// Two tables, and no backup yet.
    fn with_written_tables() -> Self {
        let mut world = Self::new();
        world.logs_changes = true;
        // A search for earlier drops reads the first records too, and `new` has written one that is not understood.
        let first = world.chain.forks[0].lsn;
        world.fail_over(first);
        let pages: Vec<_> = (0..PAGES).map(|block| page_changed_at(block, world.end())).collect();
        world.write(TABLE, &pages.concat());
        world.write(OTHER, &pages[0]);
        world
    }

    fn with_backup_of_tables() -> Self {
        let mut world = Self::with_written_tables();
        world.backup().unwrap();
        world
    }

    fn cut_table(&self, pages: usize) {
        std::fs::File::options().write(true).open(self.path(TABLE)).unwrap().set_len((pages * PAGE) as u64).unwrap();
    }

    fn log_truncation(&mut self, kept: u32) {
        self.log((2, 0x21), &[&[kept], &RELATION, &[7]]);
    }

    fn log_drop_of_other(&mut self) {
        self.log((1, 0x81), &[&[0, 0, 4, 1], &[1663, 5, 20000]]);
    }
}

fn lost<T>(result: Result<T>) -> Option<(String, u64)> {
    match result {
        Ok(_) => None,
        Err(Error::Lost { path, block }) => Some((path, block)),
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn a_short_or_missing_file_fails_every_backup_until_the_loss_is_accepted() {
    let mut world = World::with_backup_of_tables();
    world.cut_table(10);
    // The truncation explains only the later blocks, and the first attempt leaves drafts.
    world.log_truncation(150);
    for _ in 0..2 {
        assert_eq!(lost(world.backup()), Some((TABLE.into(), 10)));
    }
    let mut full = world.copy().unwrap();
    full.contents = copy(&world.archive, world.root(), full.start, Reuse::Nothing, &Progress::default()).unwrap();
    assert_eq!(lost(publish(&world.archive, &full)), Some((TABLE.into(), 10)));
    assert_eq!(world.catalog().backups.len(), 1);
    full.contents.accept_lost_pages();
    publish(&world.archive, &full).unwrap();

    std::fs::remove_file(world.path(OTHER)).unwrap();
    assert_eq!(lost(world.backup()), Some((OTHER.into(), 0)));
}

#[test]
fn pages_of_zeros_fail_the_backup_that_reads_them_and_an_intact_member_takes_the_next_one() {
    let mut world = World::with_backup_of_tables();
    let intact = std::fs::read(world.path(TABLE)).unwrap();
    world.put_page(130, &[0; PAGE]);
    (0..6).for_each(|_| assert_eq!(lost(world.backup()), None));
    assert_eq!(lost(world.backup()), Some((TABLE.into(), 130)));
    world.write(TABLE, &intact);
    world.backup().unwrap();
    assert_eq!(world.stop(Target::Latest), world.end());
}

#[test]
fn a_truncation_or_a_drop_explains_the_loss_also_after_the_start_of_the_backup() {
    let mut world = World::with_backup_of_tables();
    world.log_truncation(150);
    world.cut_table(150);
    assert_eq!(lost(world.backup()), None);

    world.cut_table(10);
    std::fs::remove_file(world.path(OTHER)).unwrap();
    let mut manifest = world.copy().unwrap();
    world.log_truncation(10);
    world.log_drop_of_other();
    manifest.end = world.send().unwrap();
    let catalog = publish(&world.archive, &manifest).unwrap();
    assert_eq!(catalog.backup(manifest.id).unwrap().contents.vanished, None);
}

#[test]
fn files_of_an_earlier_drop_and_pages_that_were_never_logged_may_go() {
    let mut world = World::with_written_tables();
    world.log_drop_of_other();
    world.put_page(PAGES, &[page_changed_at(PAGES, Lsn(0)), vec![0; PAGE]].concat());
    world.backup().unwrap();
    std::fs::remove_file(world.path(OTHER)).unwrap();
    world.cut_table(PAGES);
    assert_eq!(lost(world.backup()), None);
}
