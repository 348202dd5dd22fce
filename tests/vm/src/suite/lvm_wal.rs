//! Tests volumes with a separate WAL volume. After any interruption, either both logical volumes are usable or neither is.

use super::contract::{Bench, forked, made, new_volume, taken};
use super::lvm_driver::{path, reboot, run};
use super::lvm_fixture::{KEYS, LvmFixture};
use pgstead_lvm::{Lvm, SnapshotUse};
use pgstead_types::storage::SnapshotWhy;
use pgstead_types::{Bytes, SnapshotId, VolumeId};
use pgstead_volumes::{
    Extension, FileSystemKind, KeyDirectory, NewSnapshot, NewVolume, Part, Removal, Removed, Snapshotted, StrayKind,
    Volume, VolumeError,
};
use std::fs;
use std::path::{Path, PathBuf};

fn new(id: u128) -> NewVolume {
    NewVolume { wal_size: Some(Bytes(512 << 20)), ..new_volume(id) }
}

fn wal_dir(volume: &Volume) -> PathBuf {
    volume.wal.as_ref().expect("it has its log apart").path.clone()
}

fn write(dir: &Path, text: &str) {
    let file = dir.join("row");
    fs::write(&file, text).and_then(|()| fs::File::open(&file)?.sync_all()).expect("it can be written to");
}

fn rows(volume: &Volume) -> [String; 2] {
    [volume.path.clone(), wal_dir(volume)].map(|dir| fs::read_to_string(dir.join("row")).expect("it was written"))
}

async fn open(bench: &LvmFixture, id: VolumeId) -> Volume {
    bench.driver().open(id).await.expect("it is whole").expect("it is there")
}

async fn names() -> Vec<String> {
    let lvm = Lvm::find().await.expect("the machine has LVM");
    let all = lvm.volumes(&super::lvm_fixture::group()).await.expect("LVM answers");
    all.into_iter().map(|held| held.name.to_string()).filter(|name| name != "pool").collect()
}

pub async fn a_creation_cut_short_at_any_step_leaves_nothing() {
    let mut bench = LvmFixture::new(FileSystemKind::Ext4).await;
    let lvm = Lvm::find().await.expect("the machine has LVM");
    let new = new(5);
    let (whole, half, wal) = (format!("vol-{}", new.id), format!("new-{}", new.id), format!("wal-{}", new.id));
    // Interrupt a volume's creation both before and after its WAL volume exists. The remains must be removed by a restart of the driver,
    // and also by repeating the creation.
    for (without_wal, restarts) in [(false, true), (true, true), (false, false), (true, false)] {
        let volume = made(bench.driver(), &new).await;
        lvm.rename(&path(&whole), &half.parse().expect("a name")).await.expect("it is there");
        if without_wal {
            run("umount", &[&wal_dir(&volume).parent().expect("a mount").to_string_lossy()]).await;
            lvm.remove(&path(&wal)).await.expect("it is not in use");
        }
        assert_eq!(bench.driver().open(new.id).await.expect("LVM answers"), None);
        let strays = bench.driver().list().await.expect("LVM answers").strays;
        assert_eq!(strays.iter().map(|stray| stray.kind.clone()).collect::<Vec<_>>(), [StrayKind::Unfinished]);
        if restarts {
            bench.reopen().await;
            assert_eq!(names().await, [] as [String; 0]);
            assert!(!volume.path.exists());
        }
        let volume = made(bench.driver(), &new).await;
        write(&wal_dir(&volume), "whole");
        assert_eq!(names().await.len(), 2);
        let removed = bench.driver().remove(new.id, &new.tags, Removal::Hard).await.expect("nothing uses it");
        assert_eq!((removed, names().await), (Removed::Deleted, Vec::new()));
    }
}

pub async fn a_removal_cut_short_goes_on_and_takes_the_log_along() {
    let bench = LvmFixture::new(FileSystemKind::Ext4).await;
    let lvm = Lvm::find().await.expect("the machine has LVM");
    let new = new(1);
    // Move two volumes with the same id into the trash. Each keeps its own WAL volume.
    for _ in 0..2 {
        write(&wal_dir(&made(bench.driver(), &new).await), "mine");
        let removed = bench.driver().remove(new.id, &new.tags, Removal::Soft).await.expect("nothing uses it");
        assert_eq!(removed, Removed::SetAside);
    }
    let volume = made(bench.driver(), &new).await;
    assert_eq!(names().await.len(), 6);
    // Simulate a deletion that was interrupted after the WAL volume and before the data volume.
    lvm.remove(&path(&format!("wal-{}", new.id))).await.expect("it is not in use");
    let removed = bench.driver().remove(new.id, &new.tags, Removal::Hard).await.expect("nothing uses it");
    assert_eq!((removed, names().await), (Removed::Deleted, Vec::new()));
    assert!(!volume.path.exists());
}

pub async fn what_has_lost_its_log_is_not_used_and_a_log_alone_is_told_of() {
    let mut bench = LvmFixture::new(FileSystemKind::Ext4).await;
    let lvm = Lvm::find().await.expect("the machine has LVM");
    let volume = made(bench.driver(), &new(1)).await;
    let of = NewSnapshot { id: SnapshotId::from_u128(7), of: volume.id, why: SnapshotWhy::Asked, expires: None };
    taken(bench.driver(), &of).await;
    // A snapshot whose WAL was never checked is deleted at the next start, and cannot be finished afterwards.
    let second = NewSnapshot { id: SnapshotId::from_u128(8), ..of.clone() };
    let unsure = bench.driver().snapshot(second.clone()).await.expect("the pool has room");
    assert!(matches!(unsure, Snapshotted::ToCheck(_)), "{unsure:?}");
    bench.reopen().await;
    bench.driver().finish_snapshot(second.id).await.expect_err("it is not there");
    assert_eq!(names().await.len(), 4, "{:?}", names().await);
    lvm.remove(&path(&format!("wal-{}", of.id))).await.expect("it is not in use");
    let forked = bench.driver().fork(new_volume(2), of.id).await;
    let Err(VolumeError::Unusable { why, .. }) = forked else { panic!("expected no fork, got {forked:?}") };
    assert!(why.contains("has lost its log"), "{why}");
    assert!(bench.driver().remove_snapshot(of.id).await.expect("it can go all the same"));
    reboot(&mut bench).await;
    let (data, wal) = (path(&format!("vol-{}", volume.id)), path(&format!("wal-{}", volume.id)));
    lvm.rename(&wal, &"other".parse().expect("a name")).await.expect("it is there");
    let opened = bench.driver().open(volume.id).await;
    assert!(matches!(opened, Err(VolumeError::Unreadable { .. })), "{opened:?}");
    lvm.rename(&path("other"), &wal.name).await.expect("it is there");
    assert_eq!(open(&bench, volume.id).await, volume);
    reboot(&mut bench).await;
    lvm.remove(&data).await.expect("it is not in use");
    let strays = bench.driver().list().await.expect("LVM answers").strays;
    assert!(matches!(&strays[..], [one] if one.kind == StrayKind::SetAside { tags: Some(volume.tags) }), "{strays:?}");
    bench.driver().remove(volume.id, &volume.tags, Removal::Hard).await.expect("nothing uses it");
    assert_eq!(names().await, [] as [String; 0]);
}

/// Simulates a power cut that stops the data disk first, by replacing both volumes with snapshots. The WAL's snapshot is the later one.
async fn cut_power(bench: &mut LvmFixture, id: VolumeId) {
    let lvm = Lvm::find().await.expect("the machine has LVM");
    let all = [("cut", path(&format!("vol-{id}"))), ("cut-wal", path(&format!("wal-{id}")))];
    for (cut, of) in &all {
        let tags = lvm.volume(of).await.expect("LVM answers").expect("it is there").tags;
        let cut = cut.parse().expect("a name");
        let cut = pgstead_lvm::Snapshot { of: of.clone(), name: cut, tags, use_as: SnapshotUse::Written };
        lvm.snapshot(&cut).await.expect("the pool has room");
    }
    reboot(bench).await;
    for (cut, of) in &all {
        lvm.remove(of).await.expect("it is not in use");
        lvm.rename(&path(cut), &of.name).await.expect("it is there");
    }
}

pub async fn a_log_apart_is_back_after_a_reboot_and_a_power_cut() {
    for kind in [FileSystemKind::Ext4, FileSystemKind::Xfs] {
        let mut bench = LvmFixture::new(kind).await;
        let volume = made(bench.driver(), &new(1)).await;
        [volume.path.clone(), wal_dir(&volume)].iter().for_each(|dir| write(dir, "synced"));
        reboot(&mut bench).await;
        assert!(!wal_dir(&volume).exists());
        assert_eq!(open(&bench, volume.id).await, volume);
        assert_eq!(rows(&volume), ["synced", "synced"]);
        write(&wal_dir(&volume), "again");
        cut_power(&mut bench, volume.id).await;
        assert_eq!(open(&bench, volume.id).await, volume);
        assert_eq!(rows(&volume), ["synced", "again"]);
        // If an operator unmounts only the WAL volume, `open` mounts it again.
        run("umount", &[&wal_dir(&volume).parent().expect("a mount").to_string_lossy()]).await;
        assert!(!wal_dir(&volume).exists(), "nobody writes below it");
        assert_eq!(open(&bench, volume.id).await, volume);
        assert_eq!(rows(&volume), ["synced", "again"]);
    }
}

pub async fn either_file_system_that_has_stopped_is_mounted_anew() {
    let bench = LvmFixture::new(FileSystemKind::Ext4).await;
    let volume = made(bench.driver(), &new(1)).await;
    for dir in [volume.path.clone(), wal_dir(&volume)] {
        let place = dir.parent().expect("a mount").to_string_lossy().into_owned();
        run("mount", &["-o", "remount,ro", &place]).await;
        let user = fs::File::open(wal_dir(&volume)).expect("it is mounted");
        let opened = bench.driver().open(volume.id).await;
        let Err(VolumeError::Unusable { why, .. }) = opened else { panic!("it is in use: {opened:?}") };
        assert!(why.contains("takes no writes"), "{why}");
        drop(user);
        assert_eq!(open(&bench, volume.id).await, volume);
        [volume.path.clone(), wal_dir(&volume)].iter().for_each(|dir| write(dir, "after"));
    }
    drop(bench); // Releases the lock on the mount directory.
    // Shut down each xfs file system in turn, including the data volume with the WAL volume mounted inside it.
    let bench = LvmFixture::new(FileSystemKind::Xfs).await;
    let volume = made(bench.driver(), &new(1)).await;
    for dir in [volume.path.clone(), wal_dir(&volume)] {
        [volume.path.clone(), wal_dir(&volume)].iter().for_each(|dir| write(dir, "before"));
        run("xfs_io", &["-x", "-c", "shutdown -f", &dir.parent().expect("a mount").to_string_lossy()]).await;
        assert_eq!(open(&bench, volume.id).await, volume);
        assert_eq!(rows(&volume), ["before", "before"]);
    }
}

pub async fn a_growth_of_the_log_that_was_cut_short_is_finished() {
    let mut bench = LvmFixture::new(FileSystemKind::Ext4).await;
    let volume = made(bench.driver(), &new(1)).await;
    let room =
        |dir: &Path| rustix::fs::statvfs(dir).map(|found| found.f_blocks * found.f_frsize).expect("it is mounted");
    let (data, before) = (room(&volume.path), room(&wal_dir(&volume)));
    let lvm = Lvm::find().await.expect("the machine has LVM");
    lvm.extend(&path(&format!("wal-{}", volume.id)), Bytes(768 << 20)).await.expect("there is room");
    reboot(&mut bench).await;
    open(&bench, volume.id).await;
    assert!(room(&wal_dir(&volume)) >= before + (200 << 20));
    assert_eq!(room(&volume.path), data);
    let huge = bench.driver().extend(volume.id, Part::Wal, Bytes(1 << 50)).await.expect("a refusal is no failure");
    assert!(matches!(huge, Extension::Refused(_)), "{huge:?}");
}

pub async fn an_encrypted_volume_has_its_log_encrypted_with_the_same_keys() {
    let headers = Path::new("/run/headers-wal");
    let _ = fs::remove_dir_all(headers); // An earlier run may have left the directory.
    let mut bench = LvmFixture::encrypted(FileSystemKind::Ext4).await;
    let volume = made(bench.driver(), &new(1)).await;
    [volume.path.clone(), wal_dir(&volume)].iter().for_each(|dir| write(dir, "before"));
    let mapping = PathBuf::from(format!("/dev/mapper/pgstead-{}-wal", volume.id));
    assert!(mapping.exists());
    let grown = bench.driver().extend(volume.id, Part::Wal, Bytes(640 << 20)).await.expect("there is room");
    assert!(matches!(grown, Extension::Holds(size) if size >= Bytes(640 << 20)), "{grown:?}");
    let of = NewSnapshot { id: SnapshotId::from_u128(7), of: volume.id, why: SnapshotWhy::Asked, expires: None };
    taken(bench.driver(), &of).await;
    // The rotation covers four logical volumes: the data and WAL of the volume and of its snapshot.
    let old = KeyDirectory::new(Path::new(KEYS)).all().expect("the driver has made one").remove(0);
    KeyDirectory::new(Path::new(KEYS)).add().expect("there is room");
    let mut calls = 0;
    let seen = loop {
        let seen = bench.driver().maintain_keys(headers).await.expect("LVM answers");
        assert!(seen.fails.is_empty() && seen.headers_fail.is_none() && seen.locked.is_empty(), "{seen:?}");
        if !seen.changed {
            break seen;
        }
        calls += 1;
    };
    assert_eq!((seen.encrypted, calls, seen.not_needed.as_slice()), (4, 4, std::slice::from_ref(&old.path)));
    assert!(headers.join(format!("{}-wal-000002.luks", volume.id)).exists());
    fs::remove_file(&old.path).expect("it is there");
    write(&wal_dir(&volume), "after");
    reboot(&mut bench).await;
    assert!(!mapping.exists());
    let volume = open(&bench, volume.id).await;
    assert_eq!(rows(&volume), ["before", "after"]);
    let fork = forked(bench.driver(), &new_volume(2), of.id).await;
    assert_eq!(rows(&fork), ["before", "before"]);
    for one in [&volume, &fork] {
        bench.driver().remove(one.id, &one.tags, Removal::Hard).await.expect("nothing uses it");
    }
    assert!(!mapping.exists());
    assert_eq!(names().await, [] as [String; 0]);
}
