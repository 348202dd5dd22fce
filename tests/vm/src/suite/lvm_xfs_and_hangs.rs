//! Tests xfs after a crash and after damage, and a hung device. A fault of one volume must not block the other volumes.

use super::contract::{Bench, made, new_volume};
use super::lvm_driver::{path, run, stop};
use super::lvm_fixture::LvmFixture;
use pgstead_types::{Tick, VolumeId};
use pgstead_volumes::{FileSystemKind, VolumeError};
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

fn device(id: VolumeId) -> PathBuf {
    path(&format!("vol-{id}")).device()
}

fn unchecked(bench: &LvmFixture, id: VolumeId) -> PathBuf {
    bench.config().mounts.join(format!(".unchecked-{id}"))
}

/// Overwrites the second 4 KiB block of the volume, and returns its previous contents.
fn exchange(id: VolumeId, block: &[u8; 4096]) -> [u8; 4096] {
    let disk = OpenOptions::new().read(true).write(true).open(device(id)).expect("it is active");
    let mut before = [0; 4096];
    disk.read_exact_at(&mut before, 4096).expect("it can be read");
    disk.write_all_at(block, 4096).and_then(|()| disk.sync_all()).expect("it can be written to");
    before
}

pub async fn an_xfs_that_was_cut_off_is_replayed_checked_and_goes_on() {
    let mut bench = LvmFixture::new(FileSystemKind::Xfs).await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    let place = bench.config().mounts.join(volume.id.to_string());
    fs::write(volume.path.join("synced"), "x").expect("it can be written to");
    File::open(volume.path.join("synced")).and_then(|file| file.sync_all()).expect("it can be synced");
    // Shut xfs down as after a disk error, so that some changes exist only in its log.
    run("xfs_io", &["-x", "-c", "shutdown -f", &place.to_string_lossy()]).await;
    assert!(fs::write(volume.path.join("after"), "x").is_err(), "it takes no writes");
    assert_eq!(bench.driver().open(volume.id).await.expect("its log is replayed"), Some(volume.clone()));
    assert_eq!(fs::read_to_string(volume.path.join("synced")).expect("it is there"), "x");
    fs::write(volume.path.join("after"), "x").expect("it takes writes again");
    assert!(!unchecked(&bench, volume.id).exists());
    // Simulate a daemon that died while checking an xfs volume: the volume is mounted, and the marker file for a pending check exists.
    fs::write(unchecked(&bench, volume.id), "").expect("it can be made");
    bench.reopen().await;
    assert_eq!(bench.driver().open(volume.id).await.expect("it is well"), Some(volume.clone()));
    assert!(!unchecked(&bench, volume.id).exists() && volume.path.join("after").exists());
}

pub async fn a_damaged_xfs_is_found_so_again_and_again_and_left_as_it_is() {
    let mut bench = LvmFixture::new(FileSystemKind::Xfs).await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    let place = bench.config().mounts.join(volume.id.to_string());
    stop(&bench).await;
    run("lvm", &["lvchange", "-y", "-ay", &format!("pgs-test/vol-{}", volume.id)]).await;
    // Corrupt the free-space B-tree of the first allocation group. xfs still mounts, and would fail only at a write.
    let tree = exchange(volume.id, &[0x5a; 4096]);
    fs::write(unchecked(&bench, volume.id), "").expect("it can be made");
    for _ in 0..2 {
        bench.reopen().await;
        let opened = bench.driver().open(volume.id).await;
        let Err(VolumeError::Damaged { said, .. }) = opened else { panic!("expected damage, got {opened:?}") };
        assert!(said.contains("bad") || said.contains("would"), "{said}");
        assert!(unchecked(&bench, volume.id).exists(), "the next daemon has to know");
        assert!(!place.join("data").exists(), "it is not mounted");
    }
    // Simulate an operator's repair by restoring the original block.
    assert_eq!(exchange(volume.id, &tree), [0x5a; 4096], "nobody else does");
    assert_eq!(bench.driver().open(volume.id).await.expect("it is well"), Some(volume.clone()));
}

/// The test's time limit for opening a hung volume. It is longer than the health probe and the wait for the volume's lock together.
const TIMEOUT: Duration = Duration::from_secs(40);

pub async fn a_suspended_device_holds_up_no_other_volume_and_is_back_when_it_is_resumed() {
    for kind in [FileSystemKind::Ext4, FileSystemKind::Xfs] {
        let bench = LvmFixture::new(kind).await;
        let hangs = made(bench.driver(), &new_volume(1)).await;
        let works = made(bench.driver(), &new_volume(2)).await;
        let name = device(hangs.id).file_name().expect("it has a name").to_string_lossy().into_owned();
        run("dmsetup", &["suspend", &name]).await;
        let begun = Tick::now();
        // Opening the volume on the suspended device may succeed or fail, but must return every time. The driver's health probes of the
        // file system block on that device, and must not pile up.
        for _ in 0..3 {
            let opened = tokio::time::timeout(TIMEOUT, bench.driver().open(hangs.id)).await;
            assert!(opened.is_ok(), "{kind:?}: an open of it waits after {:?}", Tick::now().since(begun));
        }
        let other = tokio::time::timeout(TIMEOUT, bench.driver().open(works.id)).await;
        assert_eq!(other.expect("nobody holds it up").expect("it is well"), Some(works.clone()));
        fs::write(works.path.join("rows"), "x").expect("it can be written to");
        let looks = async { (bench.driver().list().await, bench.driver().usage().await) };
        let (list, usage) = tokio::time::timeout(TIMEOUT, looks).await.expect("the pool is looked at");
        assert_eq!(list.expect("LVM answers").volumes.len(), 2);
        usage.expect("LVM answers");
        run("dmsetup", &["resume", &name]).await;
        assert_eq!(bench.driver().open(hangs.id).await.expect("it is back"), Some(hangs.clone()));
        fs::write(hangs.path.join("rows"), "x").expect("it can be written to");
    }
}
