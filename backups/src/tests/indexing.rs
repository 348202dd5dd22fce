//! The index of the WAL: it has the rows of each large transaction, it never holds up the sender, and it goes with its WAL.

use super::memory::Fault;
use super::world::{HOUR_S, Random, World};
use crate::retention::calc_unneeded;
use crate::wal::index::Indexed;
use crate::wal::layout::{ABORT, DELETE, HEAP, Parts, RUNNING_TRANSACTIONS, STANDBY, TRANSACTION};
use crate::{Selection, plan_removal};
use pgstead_types::backups::{BackupSchedule, ROWS_LEAST, RecoveryWindow};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

fn delete_row(world: &mut World, xid: u32, file: u32) {
    let block = [1663, 5, file, 0].map(u32::to_le_bytes).concat();
    world.record((HEAP, DELETE), xid, &[&[0, 0, 0, 0][..], &block, &[255, 8], &[0; 8]].concat());
}

fn index_of(world: &World) -> Vec<Indexed> {
    world.catalog().objects.keys().filter_map(|name| Indexed::parse(name)).collect()
}

fn send_with_index(world: &World) {
    let mut sender = world.sender().unwrap();
    while sender.send(world.end()).unwrap().is_some() {}
    sender.store_index();
}

#[test]
fn the_index_has_every_large_commit_with_its_rows_and_few_others() {
    for seed in 0..8 {
        let (mut world, mut random) = (World::new(), Random(seed << 32));
        // Half of the histories cross the wraparound of ids.
        let mut next = if seed % 2 == 0 { 1000 } else { u32::MAX - 60 };
        let (mut open, mut committed) = (Vec::<(u32, u64)>::new(), BTreeMap::new());
        let mut sender = world.sender().unwrap();
        for _ in 0..1500 {
            let place = random.below(open.len().max(1));
            match random.below(100) {
                0..15 => {
                    open.push((next, 0));
                    next = next.wrapping_add(1).max(4);
                }
                15 => while sender.send(world.end()).unwrap().is_some() {},
                16 if random.below(4) == 0 => {
                    sender.store_index();
                    sender = world.sender().unwrap();
                }
                17..21 => {
                    let running = [0, 0, 0, next, 0, 0].map(u32::to_le_bytes).concat();
                    world.record((STANDBY, RUNNING_TRANSACTIONS), 0, &[&[255, 24][..], &running].concat());
                }
                _ if open.is_empty() => {}
                21..34 => {
                    let (xid, rows) = open.swap_remove(place);
                    world.commit(xid);
                    committed.insert(xid, rows);
                }
                34..36 => {
                    world.record((TRANSACTION, ABORT), open.swap_remove(place).0, &[255, 8, 0, 0, 0, 0, 0, 0, 0, 0]);
                }
                _ => {
                    // The first transaction gets more rows than the others.
                    let place = place * random.below(2);
                    delete_row(&mut world, open[place].0, 20_000 + 1024 * random.below(6) as u32);
                    open[place].1 += 1;
                }
            }
        }
        while sender.send(world.end()).unwrap().is_some() {}
        sender.store_index();

        let (mut counted, mut listed) = (BTreeMap::<u32, u64>::new(), BTreeMap::new());
        for extract in index_of(&world).iter().flat_map(|indexed| indexed.read(&world.archive).unwrap()) {
            for count in &extract.counts {
                *counted.entry(count.xid).or_default() += u64::from(count.deleted);
            }
            let records = extract.records.iter().filter_map(|record| Parts::split(&record.bytes, &mut drop));
            for commit in records.filter(|record| record.manager == TRANSACTION) {
                listed.insert(commit.xid, counted.remove(&commit.xid).unwrap_or(0));
            }
        }
        assert!(listed.len() < committed.len(), "seed {seed}: no small commit is left out");
        committed.retain(|_, rows| *rows >= ROWS_LEAST);
        listed.retain(|_, rows| *rows >= ROWS_LEAST);
        assert!(!committed.is_empty() && listed == committed, "seed {seed}: {listed:?}, expected {committed:?}");
    }
}

#[test]
fn an_index_that_cannot_be_stored_does_not_stop_the_sender() {
    let mut world = World::new();
    let mut sender = world.sender().unwrap();
    while sender.send(world.end()).unwrap().is_some() {}
    assert!(world.store.with_fault(Fault::Down, 0, || sender.store_index()).1);
    let (from, to) = (world.end(), world.commit(4));
    while sender.send(to).unwrap().is_some() {}
    sender.store_index();
    // The first timeline's object was stored before the fault.
    assert_eq!(index_of(&world)[1..], [Indexed { from, to, timeline: world.chain.timeline }]);
}

#[test]
fn the_index_goes_with_its_wal() {
    let mut world = World::new();
    let first = world.backup().unwrap();
    world.commit(4);
    send_with_index(&world);
    world.change(100_000);
    world.pass(48 * HOUR_S);
    world.backup().unwrap();
    world.commit(5);
    send_with_index(&world);
    let now = world.pass(48 * HOUR_S);
    let (catalog, index) = (world.catalog(), index_of(&world));
    let [of_first_timeline, old, new] = index[..] else { panic!("{index:?}") };

    let unneeded = calc_unneeded(&catalog, &BackupSchedule::default(), RecoveryWindow(Duration::from_hours(1)), now);
    assert_eq!([of_first_timeline, old, new].map(|one| unneeded.contains(&one.name())), [true, true, false]);
    let removal = plan_removal(&catalog, &Selection::Named(BTreeSet::from([first.id]))).unwrap();
    crate::remove(&world.archive, &catalog, &removal, &crate::Progress::default()).unwrap();
    assert_eq!(index_of(&world), [new]);
}
