//! Each call to the store goes wrong in turn.

use super::memory::Fault;
use super::world::*;
use crate::{Error, Progress, Repository, verify};
use pgstead_types::ClusterId;
use pgstead_types::backups::{RecoveryKey, Target};

const FAULTS: [Fault; 4] = [Fault::Down, Fault::Flip, Fault::Cut, Fault::Forget];

#[test]
fn whichever_call_of_a_backup_goes_wrong_all_that_is_listed_restores_and_the_next_backup_works() {
    for fault in FAULTS {
        for call in 0.. {
            let mut world = World::new();
            let first = world.backup().unwrap();
            world.write(TABLE, &[table(2, 0), page(2, 1)].concat());
            let (taken, reached) = world.store.clone().with_fault(fault, call, || world.backup());
            let catalog = world.catalog();
            assert!(
                taken.iter().chain([&first]).all(|backup| catalog.backup(backup.id).is_ok()),
                "{fault:?} at {call}"
            );
            for backup in &catalog.backups {
                assert_eq!(world.stop(Target::Backup(backup.manifest.id)), backup.manifest.end.lsn);
            }
            world.backup().unwrap();
            assert_eq!(
                (world.stop(Target::Latest), world.catalog().restorable().len()),
                (world.end(), 1),
                "{fault:?} at {call}"
            );
            if !reached {
                break;
            }
        }
    }
}

#[test]
fn whichever_call_of_a_restore_goes_wrong_it_is_whole_or_fails() {
    let mut world = World::new();
    world.backup().unwrap();
    for xid in 10..13 {
        world.commit(xid);
        world.send().unwrap();
    }
    for fault in FAULTS {
        for call in 0.. {
            match world.store.with_fault(fault, call, || world.restore(&Target::Latest)) {
                (restored, false) => {
                    assert_eq!(restored.unwrap().0, world.end());
                    break;
                }
                (Ok((stop, _)), true) => assert_eq!(stop, world.end()),
                (Err(error), true) => assert!(fault != Fault::Down || error.may_pass(), "{error}"),
            }
        }
    }
}

#[test]
fn verification_finds_a_flipped_bit_and_the_next_backup_does_without_that_pack() {
    let mut world = World::new();
    let packs = world.backup().unwrap().contents.packs;
    let name = packs.iter().max_by_key(|(_, size)| **size).unwrap().0.name();
    world.store.objects.lock().unwrap().get_mut(&world.archive.path(&name)).unwrap()[500] ^= 1;
    let catalog = verify(&world.archive, world.now, &Progress::default()).unwrap();
    assert_eq!((catalog.damaged(), catalog.restorable()), (vec![name], vec![]));
    world.backup().unwrap();
    assert_eq!(world.stop(Target::Latest), world.end());
}

#[test]
fn an_object_under_another_name_does_not_open() {
    let world = World::new();
    world.archive.put("a", b"secret").unwrap();
    let sealed = world.archive.get_sealed("a", None).unwrap();
    assert!(!sealed.windows(6).any(|bytes| bytes == b"secret"));
    world.archive.put_sealed("b", sealed).unwrap();
    assert!(matches!(world.archive.get("b"), Err(Error::Damaged { .. })));
}

#[test]
fn only_its_own_key_opens_a_repository_and_an_empty_place_takes_nothing() {
    let folder = folder();
    let (path, place) = (folder.path().join("share"), at(&folder.path().join("share")));
    Repository::ensure(&place, Some(&KEY)).unwrap();
    for wrong in [None, Some(&RecoveryKey([8; 20]))] {
        Repository::ensure(&place, wrong).unwrap();
        assert!(Repository::unlock("near", &place, wrong).unwrap_err().to_string().contains("recovery key"));
    }
    let record = Repository::unlock("near", &place, Some(&KEY)).unwrap();
    let archive = Repository::open(&record).unwrap().archive(ClusterId::from_u128(1));
    std::fs::rename(&path, folder.path().join("unmounted")).unwrap();
    std::fs::create_dir(&path).unwrap();
    assert!(matches!((archive.put("a", b""), archive.list("wal")), (Err(Error::NotTheOne), Err(Error::NotTheOne))));
    assert_eq!(std::fs::read_dir(&path).unwrap().count(), 0);
    Repository::ensure(&place, Some(&KEY)).unwrap();
    assert!(matches!(Repository::open(&record), Err(Error::NotTheOne)));
}
