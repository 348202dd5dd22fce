//! Plans, names, retention and verification across a major upgrade.

use super::deletion::{DAY_S, tidy};
use super::world::*;
use crate::{Ending, Origin, Progress, Selection, plan_across, plan_removal, verify};
use pgstead_types::backups::Target;
use pgstead_types::{Bytes, ClusterId, Epoch, Lsn};

const SHA256_OF_ABC: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

/// The old cluster has a backup. The new one has the delta and one commit.
fn upgraded() -> (World, World) {
    let (mut old, mut new) = (World::new(), World::new());
    // Both worlds number their backups from 0.
    (0..20).for_each(|_| drop(old.copy().unwrap()));
    old.backup().unwrap();
    old.commit(10);
    new.now = old.pass(5);
    (new.archive, new.store) = (old.archive.repository.archive(ClusterId::from_u128(2)), old.store.clone());
    let origin = Origin {
        cluster: old.archive.cluster,
        seal: old.send().unwrap(),
        at: old.now,
        from_major: 15,
        to_major: 17,
        start: Lsn(40),
        end: new.chain.forks[0],
        delta_sha256: SHA256_OF_ABC.into(),
        delta_bytes: Bytes(3),
    };
    for (bytes, is_taken) in [(b"abd", false), (b"abc", true)] {
        new.write("delta", bytes);
        assert_eq!(new.archive.store_delta(&origin, &new.path("delta"), &Progress::default()).is_ok(), is_taken);
    }
    let ending = Ending::Upgraded { by: new.archive.cluster };
    old.archive.ensure_ending((Epoch(1), 1), old.chain.timeline, Some(ending)).unwrap();
    new.commit(11);
    new.send().unwrap();
    (old, new)
}

#[test]
fn each_target_goes_to_the_version_that_has_it() {
    let (old, new) = upgraded();
    let major = |target| plan_across(new.archive.clone(), new.catalog(), &target).unwrap().2.backup.postgres_major;
    let before = pgstead_types::backups::Moment(old.now.0 - 1);
    assert_eq!([Target::Latest, Target::Time(old.now), Target::Transaction(11)].map(major), [17; 3]);
    assert_eq!([Target::Time(before), Target::Transaction(10)].map(major), [15; 2]);
    assert!(new.catalog().current().is_none(), "a first backup is still due");
}

#[test]
fn the_name_passes_on_until_the_old_cluster_leads_again() {
    let (mut old, new) = upgraded();
    [&old, &new].iter().for_each(|world| world.archive.note_name("app").unwrap());
    let find = || new.archive.repository.find("app").map(|found| found.unwrap().cluster).ok();
    assert_eq!(find(), Some(new.archive.cluster));
    old.fail_over(old.end());
    old.send().unwrap();
    assert_eq!(find(), None);
    new.archive
        .ensure_ending((Epoch(1), 1), new.chain.timeline, Some(Ending::Undone { by: old.archive.cluster }))
        .unwrap();
    assert_eq!(find(), Some(old.archive.cluster));
}

#[test]
fn retention_keeps_the_chain_for_as_long_as_the_window_needs_it() {
    let (old, mut new) = upgraded();
    for day in 1..=7 {
        new.change(2 * SEGMENT);
        new.send().unwrap();
        new.pass(DAY_S);
        new.backup().unwrap();
        tidy(&new, "daily keep 1", "3d").unwrap();
        assert_eq!(new.plan(&Target::Transaction(11)).is_ok(), day <= 4, "day {day}");
        assert_eq!(new.catalog().objects.contains_key("upgrade/delta-00000000"), day <= 4, "day {day}");
    }
    let last = old.catalog().current().unwrap().id;
    assert!(plan_removal(&old.catalog(), &Selection::Named([last].into())).unwrap().takes_last);
}

#[test]
fn verification_finds_damage_in_the_delta_and_in_the_old_archive() {
    for object in ["0002/upgrade/delta-", "0001/wal/"] {
        let (_old, new) = upgraded();
        new.store.objects.lock().unwrap().iter_mut().rfind(|(name, _)| name.contains(object)).unwrap().1[20] ^= 1;
        assert!(new.plan(&Target::Latest).is_ok());
        assert!(!verify(&new.archive, new.now, &Progress::default()).unwrap().damaged().is_empty(), "{object}");
        assert!(new.plan(&Target::Latest).is_err(), "{object}");
    }
}

#[test]
fn the_end_of_a_checkpoint_is_known_from_its_start_across_pages_and_segments() {
    let mut world = World::new();
    for _ in 0..600 {
        let start = world.chain.ending(world.end());
        assert_eq!(crate::checkpoint_end(start, world.chain.segment_size).lsn, world.change(90));
    }
}
