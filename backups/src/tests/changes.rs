//! A backup reads the pages that the WAL names, and every page where the WAL leaves a doubt.

use super::world::*;
use crate::Contents;
use crate::base_format::pages::{PAGE, checksum};
use crate::wal::touched;
use pgstead_types::Bytes;
use pgstead_types::backups::Target;

const PAGES: usize = 300;
/// Tablespace, database and file of `TABLE`.
pub const RELATION: [u32; 3] = [1663, 5, 16384];

fn bytes_of(numbers: &[u32]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

impl World {
    fn with_logged_table() -> Self {
        let mut world = Self::new();
        world.logs_changes = true;
        world.write(TABLE, &table(PAGES, 0));
        world.backup().unwrap();
        world
    }

    pub fn put_page(&self, block: usize, page: &[u8]) {
        let file = std::fs::File::options().write(true).open(self.path(TABLE)).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&file, page, (block * PAGE) as u64).unwrap();
    }

    fn update(&mut self, block: usize, seed: usize) {
        self.put_page(block, &page(block, seed));
        self.record((10, 0), 0, &bytes_of(&[&[0][..], &RELATION, &[block as u32]].concat()));
    }

    pub fn log(&mut self, kind: (u8, u8), data: &[&[u32]]) {
        let data = bytes_of(&data.concat());
        self.record(kind, 0, &[&[255, data.len() as u8][..], &data].concat());
    }

    fn backup_that_restores(&mut self) -> Contents {
        let backup = self.backup().unwrap();
        self.stop(Target::Backup(backup.id));
        backup.contents
    }

    fn pages_spared(&mut self) -> usize {
        self.backup_that_restores().spared.0 as usize / PAGE
    }
}

#[test]
fn only_named_pages_are_read_also_across_a_failover_and_every_seventh_backup_reads_all() {
    let mut world = World::with_logged_table();
    for round in 1..=8 {
        world.update(round, round);
        world.fail_over(world.end());
        world.update(127 + round, round);
        assert_eq!(world.pages_spared(), if round == 7 { 0 } else { PAGES - 2 }, "round {round}");
    }
}

#[test]
fn pages_without_checksums_are_taken_and_never_reach_a_backup_that_has_them() {
    let set_checksums = |world: &World, on: bool| {
        let (mut control, mut pages) = ([0; 296], table(PAGES, 0));
        control[8..12].copy_from_slice(&1300u32.to_le_bytes());
        control[252] = on.into();
        pages.chunks_mut(PAGE).filter(|_| !on).for_each(|page| page[8..10].fill(0));
        world.write("global/pg_control", &control);
        world.write(TABLE, &pages);
    };
    let mut world = World::new();
    world.logs_changes = true;
    set_checksums(&world, false);
    assert_eq!([world.pages_spared(), world.pages_spared()], [0, PAGES]);
    set_checksums(&world, true);
    assert_eq!([world.pages_spared(), world.pages_spared()], [0, PAGES]);
}

#[test]
fn a_table_in_a_folded_tablespace_is_spared_and_checked_like_any_other() {
    let (mut world, path) = (World::with_logged_table(), "pg_tblspc/16400/PG_15_202209061/5/20000");
    let mut pages = table(10, 1);
    world.write(path, &pages);
    assert_eq!([world.pages_spared(), world.pages_spared()], [PAGES, PAGES + 10]);
    pages[100] ^= 1;
    world.write(path, &pages);
    world.record((10, 0), 0, &bytes_of(&[0, 16400, 5, 20000, 0]));
    assert!(world.backup().unwrap_err().to_string().contains(path));
}

#[test]
fn random_updates_truncations_and_growth_restore() {
    let (mut world, mut random) = (World::with_logged_table(), Random(0));
    for round in 1..40 {
        if random.below(6) == 0 {
            let kept = random.below(PAGES);
            std::fs::File::options()
                .write(true)
                .open(world.path(TABLE))
                .unwrap()
                .set_len((kept * PAGE) as u64)
                .unwrap();
            world.log((2, 0x21), &[&[kept as u32], &RELATION, &[7]]);
        }
        (0..random.below(12)).for_each(|_| world.update(random.below(PAGES), round));
        assert_eq!(world.backup_that_restores().unlogged_change, None);
    }
}

#[test]
fn a_file_is_read_whole_if_it_may_be_another_one_or_a_record_is_unknown() {
    let records: [(_, &[&[u32]]); 4] = [
        ((2, 0x11), &[&RELATION, &[0]]),                          // A relation is created.
        ((1, 0x81), &[&[0, 0, 7, 5, 1663, 1, 99, 1], &RELATION]), // A commit drops it.
        ((4, 0x01), &[&[5, 1663, 1, 1663]]),                      // A database is copied.
        ((200, 0x01), &[]),
    ];
    for (kind, data) in records {
        let mut world = World::with_logged_table();
        world.write(TABLE, &table(PAGES, 1));
        world.log(kind, data);
        assert_eq!(world.pages_spared(), 0, "{kind:?}");
    }
}

#[test]
fn damaged_wal_spares_nothing() {
    let mut world = World::with_logged_table();
    world.update(1, 1);
    let piece = world.archive.path(&format!("wal/{:016X}", world.send().unwrap().lsn.0));
    for _ in 0..2 {
        world.change(SEGMENT);
        world.send().unwrap();
    }
    world.store.objects.lock().unwrap().range_mut(piece..).next().unwrap().1[20] ^= 1;
    assert_eq!(world.pages_spared(), 0);
}

#[test]
fn pages_from_abandoned_wal_are_not_taken_over_from_a_draft_or_a_backup() {
    for attempt in [World::copy, World::backup] {
        let mut world = World::with_logged_table();
        let fork = world.end();
        world.update(1, 1);
        attempt(&mut world).unwrap();
        world.fail_over(fork);
        world.change(SEGMENT);
        world.put_page(1, &page(1, 0));
        assert_eq!(world.pages_spared(), 0);
    }
}

#[test]
fn maps_and_pages_that_were_empty_are_read_without_a_record() {
    let mut world = World::with_logged_table();
    let maps = ["base/5/16384_vm", "base/5/16384_fsm"];
    for (seed, last) in [(0, vec![0; PAGE]), (1, page(PAGES, 1))] {
        maps.iter().for_each(|map| world.write(map, &table(3, seed)));
        world.put_page(PAGES, &last);
        assert_eq!(world.pages_spared(), PAGES);
    }
}

#[test]
fn a_change_that_the_wal_does_not_name_is_reported_and_ends_the_sparing() {
    let mut world = World::with_logged_table();
    (0..6).for_each(|_| drop(world.backup().unwrap()));
    let mut changed = page(9, 1);
    changed[..8].copy_from_slice(&world.change(10).0.rotate_left(32).to_le_bytes());
    let sum = checksum(&changed, 9);
    changed[8..10].copy_from_slice(&sum.to_le_bytes());
    world.put_page(9, &changed);
    for _ in 0..2 {
        let contents = world.backup_that_restores();
        assert_eq!((contents.unlogged_change.as_deref(), contents.spared), (Some("page 9 of base/5/16384"), Bytes(0)));
    }
}

#[test]
fn random_bytes_never_name_more_pages_than_they_have_room_for() {
    let mut random = Random(0);
    for _ in 0..20_000 {
        let likely = [0, 0, 0, 1, 2, 4, 0x10, 0x80, 252, 254, 255];
        let (record, mut count): (Vec<u8>, _) =
            ((0..random.below(70)).map(|_| likely[random.below(likely.len())]).collect(), 0);
        touched::read(&record, &mut |_| count += 1);
        assert!(count <= record.len() / 8);
    }
}
