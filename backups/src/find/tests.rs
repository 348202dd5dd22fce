//! Seeded fuzzing of the parsers: no input makes them panic. `tests/cluster` checks their results against real Postgres.

use super::image::{LZ4, PGLZ, ZSTD, restore_page};
use super::judge::Judge;
use super::replay::Replay;
use super::tuples::read_page;
use crate::tests::world::{Random, World};
use crate::wal::extract::{Extract, Extractor, PG_CLASS, PG_DATABASE, PG_INHERITS};
use crate::wal::file_map::read_map;
use crate::wal::layout::{
    COMMIT, COMMIT_PREPARED, DATABASE, DELETE, Fields, HEAP, IN_PLACE, INSERT, Image, RELATION_MAP, STANDBY,
    TRANSACTION, UPDATE, XLOG,
};
use crate::wal::records::{Kind, Record};
use pgstead_types::Lsn;
use pgstead_types::backups::{LossFilter, LossKind};
use std::collections::BTreeSet;

fn mutate(bytes: &mut Vec<u8>, random: &mut Random) {
    for _ in 0..=random.below(3) {
        let at = random.below(bytes.len());
        match random.below(8) {
            0 => bytes.truncate(at + 1),
            1 => bytes.insert(at, random.below(256) as u8),
            2 => bytes[at] = 255,
            3 => bytes[at] = 0,
            _ => bytes[at] ^= 1 << random.below(8),
        }
    }
}

fn words(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_le_bytes()).collect()
}

/// A row of `pg_class` for the table 20000 in this file.
fn class_row(name: &str, file: u32) -> Vec<u8> {
    let mut row = vec![0; 140];
    for (at, bytes) in [(0, words(&[20_000])), (4, name.into()), (88, words(&[file])), (114, b"pr".to_vec())] {
        row[at..at + bytes.len()].copy_from_slice(&bytes);
    }
    row
}

/// A page of 256 bytes and a hole, with one frozen tuple.
fn image_with(row: &[u8]) -> Vec<u8> {
    let (mut image, line) = (vec![0; 256], (8192 - 228) | (1 << 15) | ((24 + row.len() as u32) << 17));
    image[12] = 28;
    image[24..28].copy_from_slice(&line.to_le_bytes());
    image[28 + 20..28 + 23].copy_from_slice(&[0, 0x0b, 24]);
    image[52..52 + row.len()].copy_from_slice(row);
    image
}

/// `block` is a file, with its image or its data.
fn record((manager, info): (u8, u8), xid: u32, block: Option<(u32, &[u8])>, main: &[u8]) -> Vec<u8> {
    let mut bytes = [words(&[0, xid, 0, 0]), vec![info, manager, 0, 0, 0, 0, 0, 0]].concat();
    if let Some((file, payload)) = block {
        let [low, high] = (payload.len() as u16).to_le_bytes();
        bytes.extend(if manager == XLOG { vec![0, 0x10, 0, 0, low, high, 28, 0, 1] } else { vec![0, 0, low, high] });
        bytes.extend(words(&[1663, if file == PG_DATABASE { 0 } else { 5 }, file, 0]));
    }
    [&bytes[..], &[255, main.len() as u8], block.map_or(&[][..], |(_, payload)| payload), main].concat()
}

/// A table is truncated, and then dropped by a prepared transaction. A database is created and dropped.
fn history(database: &str) -> Vec<Vec<u8>> {
    let tuple = |row: &[u8]| [&[0, 0, 0, 0, 24, 0][..], row].concat();
    let emptied = class_row("orders", 20_001);
    // The new tuple has the first 88 and the last 48 bytes of the old one.
    let update = [&[88, 0, 48, 0][..], &tuple(&emptied[88..92])].concat();
    let (database, map) = (tuple(&class_row(database, 0)), words(&[5, 1663, 16, 0x0059_2717, 1, PG_CLASS, PG_CLASS]));
    let commit = |xid| record((TRANSACTION, COMMIT | 0x80), xid, None, &words(&[0, 0, 8, 0]));
    vec![
        record((XLOG, 0xb0), 0, Some((PG_DATABASE, &image_with(&[&words(&[5])[..], &[0; 100]].concat()))), &[]),
        record((XLOG, 0xb0), 0, Some((PG_CLASS, &image_with(&class_row("orders", 20_000)))), &[]),
        record((HEAP, UPDATE), 7, Some((PG_CLASS, &update)), &[0, 0, 0, 0, 1, 0, 0, 0x60, 0, 0, 0, 0, 2, 0]),
        record((HEAP, INSERT), 7, Some((PG_INHERITS, &tuple(&words(&[20_000, 20_002])))), &[1, 0, 0]),
        commit(7),
        record((HEAP, IN_PLACE), 0, Some((PG_CLASS, &emptied)), &[2, 0]),
        record((RELATION_MAP, 0), 0, None, &map),
        record((HEAP, DELETE), 9, Some((20_001, &[])), &[0, 0, 0, 0, 1, 0, 0, 0]),
        record((HEAP, DELETE), 9, Some((PG_CLASS, &[])), &[0, 0, 0, 0, 2, 0, 0, 0]),
        record((STANDBY, 0x10), 0, None, &words(&[0, 0, 0, 10, 8, 7])),
        record((TRANSACTION, COMMIT_PREPARED | 0x80), 0, None, &words(&[0, 0, 0x1e, 1, 9, 1, 1663, 5, 20_001, 0, 8])),
        record((HEAP, INSERT), 10, Some((PG_DATABASE, &database)), &[1, 0, 0]),
        record((DATABASE, 0), 10, None, &words(&[20_000, 1663, 5, 1663])),
        commit(10),
        record((HEAP, DELETE), 11, Some((PG_DATABASE, &[])), &[0, 0, 0, 0, 1, 0, 0, 0]),
        commit(11),
    ]
}

fn extract(records: &[Vec<u8>]) -> Extract {
    let mut extractor = Extractor::new(Lsn(100), None, BTreeSet::new());
    for (begin, bytes) in (100..).zip(records) {
        extractor.on_record(&Record { begin: Lsn(begin), end: Lsn(begin + 1), kind: Kind::Other }, bytes);
    }
    extractor.finish().0
}

#[test]
fn no_record_makes_a_search_panic() {
    let (mut world, filter) = (World::new(), LossFilter::default());
    let (mut start, catalog) = (world.backup().unwrap(), world.catalog());
    // The two images stand for the backup's pages.
    start.end.lsn = Lsn(102);
    let search = |records: &[Vec<u8>]| {
        let (extract, mut judge) = (extract(records), Judge::new(&filter));
        let mut replay = Replay::begin(&world.archive, &catalog, &start).unwrap();
        replay.on_counts(&extract.counts);
        for record in &extract.records {
            replay.on_record(record, &mut |names, commit| judge.on_commit(names, commit)).unwrap();
        }
        let losses = judge.take_losses(world.archive.cluster, &world.chain, Lsn(0), 10);
        Vec::from_iter(losses.iter().map(|loss| (loss.xid, loss.objects[0].kind, loss.before().lsn.0)))
    };
    let intact = search(&history("shop"));
    assert_eq!(
        intact,
        [(11, LossKind::DropDatabase, 114), (8, LossKind::DropTable, 110), (7, LossKind::Truncate, 104)]
    );
    let differs = |seed: &u64| {
        let (mut records, mut random) = (history("shop"), Random(seed << 32));
        let place = random.below(records.len());
        mutate(&mut records[place], &mut random);
        search(&records) != intact
    };
    assert!((0..5000).filter(differs).count() > 500, "the mutations do not reach the parsers");
}

#[test]
fn the_database_in_which_a_recovery_loads_is_no_loss() {
    let (mut world, filter) = (World::new(), LossFilter::default());
    let (mut start, catalog) = (world.backup().unwrap(), world.catalog());
    start.end.lsn = Lsn(102);
    for (database, is_listed) in [("shop_load", true), ("pgstead_link_0123abcd_admin_load", false)] {
        let mut judge = Judge::new(&filter);
        let mut replay = Replay::begin(&world.archive, &catalog, &start).unwrap();
        for record in &extract(&history(database)).records {
            replay.on_record(record, &mut |names, commit| judge.on_commit(names, commit)).unwrap();
        }
        let losses = judge.take_losses(world.archive.cluster, &world.chain, Lsn(0), 10);
        assert_eq!(losses[0].objects[0].kind, if is_listed { LossKind::DropDatabase } else { LossKind::DropTable });
    }
}

#[test]
fn an_extract_is_read_as_it_was_written_and_no_bytes_make_the_reader_panic() {
    let (written, mut bytes) = (extract(&history("shop")), Vec::new());
    written.write(&mut bytes);
    assert_eq!(Extract::read(&mut Fields(&bytes)), Some(written));
    assert!((0..bytes.len()).all(|length| Extract::read(&mut Fields(&bytes[..length])).is_none()));
    for seed in 0..2000 {
        let mut changed = bytes.clone();
        mutate(&mut changed, &mut Random(seed << 32));
        let read = Extract::read(&mut Fields(&changed)).unwrap_or_default();
        assert!(read.records.iter().map(|record| record.bytes.len()).sum::<usize>() < changed.len());
        assert_eq!(read_map(5, &changed), None);
    }
}

#[test]
fn an_image_gives_a_whole_page_or_nothing() {
    let plain = b"ab".repeat(150);
    let page = [&plain[..24], &[0; 8192 - 300][..], &plain[24..]].concat();
    for (compression, stored) in [
        (0, plain.clone()),
        (PGLZ, vec![0b1100, b'a', b'b', 0x0f, 2, 255, 0x0f, 2, 7]),
        (LZ4, vec![0x2f, b'a', b'b', 2, 0, 255, 22, 0x20, b'a', b'b']),
        (ZSTD, zstd::bulk::compress(&plain, 1).unwrap()),
    ] {
        let restore = |bytes: &[u8]| restore_page(&Image { bytes: 0..bytes.len(), hole: 24..7916, compression }, bytes);
        assert_eq!(restore(&stored).as_ref(), Some(&page), "compression {compression}");
        for seed in 0..2000 {
            let mut changed = stored.clone();
            mutate(&mut changed, &mut Random(seed << 32));
            assert!(restore(&changed).is_none_or(|page| page.len() == 8192));
        }
    }
}

#[test]
fn no_page_makes_the_reader_panic() {
    let row = class_row("orders", 20_000);
    for seed in 0..5000 {
        let mut image = image_with(&row);
        if seed > 0 {
            mutate(&mut image, &mut Random(seed << 32));
        }
        let (header, tuples) = image.split_at(image.len().min(28));
        let page = read_page(&[header, &[0; 8192 - 256], tuples].concat());
        assert!(page.values().all(|tuple| tuple.data.len() < 8192) && (seed > 0 || page[&1].data == row));
    }
}
