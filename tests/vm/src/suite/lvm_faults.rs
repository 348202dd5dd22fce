//! Tests faults of disks, thin pools and volume groups, and the protections against them. No synced data may be lost, and every error must
//! say what to do.

use super::contract::{Bench, made, new_volume};
use super::lvm_driver::{path, reboot, run, stop};
use super::lvm_fixture::{LvmFixture, group};
use pgstead_lvm::{Lvm, Run};
use pgstead_types::Bytes;
use pgstead_types::storage::PoolState;
use pgstead_volumes::{
    BackedUp, BallastError, Creation, FileSystemKind, NewVolume, Removed, VolumeError, release_in_group,
    reserve_in_group,
};
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

async fn bench() -> LvmFixture {
    LvmFixture::new(FileSystemKind::Ext4).await
}

/// Returns a path under `/run`, after deleting any directory at that path.
fn dir(name: &str) -> PathBuf {
    let dir = Path::new("/run").join(name);
    // Ignore the error if there is no directory to delete, as when no earlier test has used this name.
    let _ = fs::remove_dir_all(&dir);
    dir
}

pub async fn a_pools_own_metadata_is_backed_up_once_for_each_change() {
    let (bench, to) = (bench().await, dir("backups"));
    let volume = made(bench.driver(), &new_volume(1)).await;
    let back_up = async || {
        // Sync first. Otherwise delayed writes could allocate chunks and change the metadata between two backups.
        rustix::fs::sync();
        bench.driver().back_up(&to).await
    };
    let BackedUp::Written(first) = back_up().await.expect("the pool is well") else { panic!("there was none") };
    assert_eq!(back_up().await.expect("the pool is well"), BackedUp::Unchanged);
    for (path, mode) in [(to.clone(), 0o700), (first.clone(), 0o700), (first.join("pool.xml"), 0o600)] {
        let found = fs::metadata(&path).expect("it was made").permissions().mode();
        assert_eq!(found & 0o777, mode, "{}", path.display());
    }
    let group_text = fs::read_to_string(first.join("group.vg")).expect("it was made");
    assert!(group_text.contains(&format!("vol-{}", volume.id)), "{group_text}");
    // `thin_restore` must be able to rebuild valid metadata from the backup.
    run("lvm", &["lvcreate", "-y", "-W", "n", "-L", "16M", "-n", "restored", "pgs-test"]).await;
    let restored = path("restored").device();
    let restored = restored.to_string_lossy();
    run("thin_restore", &["-i", &first.join("pool.xml").to_string_lossy(), "-o", &restored]).await;
    run("thin_check", &[&restored]).await;
    made(bench.driver(), &new_volume(2)).await;
    assert!(matches!(back_up().await.expect("the pool is well"), BackedUp::Written(_)));
    let lvm = Lvm::find().await.expect("the machine has LVM");
    assert!(!lvm.holds_metadata(&path("pool")).await.expect("it is active"), "what is deleted gives no room back");
}

pub async fn metadata_that_a_crash_has_left_held_is_released_and_that_of_others_is_not() {
    let (bench, to) = (bench().await, dir("backups"));
    made(bench.driver(), &new_volume(1)).await;
    let (lvm, pool) = (Lvm::find().await.expect("the machine has LVM"), path("pool"));
    lvm.hold_metadata(&pool).await.expect("nobody holds it");
    let refused = bench.driver().back_up(&to).await;
    let Err(VolumeError::NotBackedUp { why, .. }) = refused else { panic!("another program holds it: {refused:?}") };
    assert!(why.contains("dmsetup message pgs--test-pool-tpool 0 release_metadata_snap"), "{why}");
    assert!(lvm.holds_metadata(&pool).await.expect("it is active"));
    // Simulate a daemon that died during a metadata backup, by creating the backup's temporary directory `.new`. The driver must then treat
    // the thin pool's held metadata snapshot as its own, and release it.
    fs::create_dir_all(to.join(".new")).expect("it can be made");
    let written = bench.driver().back_up(&to).await.expect("it was its own");
    assert!(matches!(written, BackedUp::Written(_)), "{written:?}");
    assert!(!lvm.holds_metadata(&pool).await.expect("it is active") && !to.join(".new").exists());
    assert_eq!(lvm.group(&group()).await.expect("LVM answers").map(|group| group.missing_devices), Some(0));
}

pub async fn a_pool_of_which_parts_were_left_active_is_back_unless_a_person_reads_them() {
    let mut bench = bench().await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    fs::write(volume.path.join("PG_VERSION"), "15").expect("it can be written to");
    reboot(&mut bench).await;
    let (lvm, pool) = (Lvm::find().await.expect("the machine has LVM"), path("pool"));
    lvm.activate(&pool).await.expect("it is well");
    let parts = PathBuf::from("/dev/mapper/pgs--test-pool_tmeta");
    let uuid = run("dmsetup", &["info", "-c", "--noheadings", "-o", "uuid", "pgs--test-pool_tmeta"]).await;
    // Keep the metadata device open during the deactivation, as a metadata backup does.
    let reader = fs::File::open(&parts).expect("it is active");
    // Ignore the result of deactivating the thin pool: LVM may report success although the open metadata device stays active.
    let _ = lvm.deactivate(&pool).await;
    drop(reader);
    assert!(parts.exists() && lvm.pool_device(&pool).await.is_err(), "that part is there without the pool");
    assert_eq!(bench.driver().open(volume.id).await.expect("it is whole"), Some(volume.clone()));
    assert_eq!(fs::read_to_string(volume.path.join("PG_VERSION")).expect("it was written"), "15");

    // Simulate an activation that was killed after it created the metadata device and before it loaded the table.
    reboot(&mut bench).await;
    run("dmsetup", &["create", "pgs--test-pool_tmeta", "--notable", "--uuid", uuid.trim()]).await;
    assert_eq!(bench.driver().open(volume.id).await.expect("it is whole"), Some(volume.clone()));

    reboot(&mut bench).await;
    run("lvm", &["lvchange", "-y", "-ay", "pgs-test/pool_tmeta"]).await;
    let refused = bench.driver().open(volume.id).await.expect_err("a person mends the pool").to_string();
    assert!(refused.contains("pool_tmeta is active") && parts.exists(), "{refused}");
    run("lvm", &["lvchange", "-an", "pgs-test/pool_tmeta"]).await;
    assert_eq!(bench.driver().open(volume.id).await.expect("it is whole"), Some(volume));
}

fn write_synced(path: &Path) -> std::io::Result<()> {
    fs::write(path, "x").and_then(|()| fs::File::open(path)?.sync_all())
}

/// Fills the thin pool's metadata. A snapshot shares its origin's mapping tree, and a write into each region forces a copy of that part of
/// the tree.
async fn fill_metadata() {
    const SNAPSHOTS: usize = 15;
    run("lvm", &["lvcreate", "-y", "-V", "1200M", "--thin", "-n", "hog", "pgs-test/pool"]).await;
    let hog = path("hog").device();
    run("dd", &["if=/dev/zero", &format!("of={}", hog.display()), "bs=1M", "count=1200", "oflag=direct"]).await;
    let name = |number: usize| format!("of-hog-{number}");
    for number in 0..SNAPSHOTS {
        run("lvm", &["lvcreate", "-y", "-s", "-kn", "-n", &name(number), "pgs-test/hog"]).await;
    }
    let filled = (0..SNAPSHOTS).any(|number| !touch(&path(&name(number)).device()));
    assert!(filled, "{SNAPSHOTS} snapshots do not fill the pool's metadata");
}

/// Repairs full thin pool metadata into a larger volume, with the commands of docs/operate/lvm-repair.md.
async fn repair_into_more() {
    run("lvm", &["lvcreate", "-y", "-an", "-L", "64M", "-n", "repaired", "pgs-test"]).await;
    run("lvm", &["lvchange", "-y", "-ay", "pgs-test/repaired"]).await;
    run("lvm", &["lvchange", "-y", "-ay", "pgs-test/pool_tmeta"]).await;
    run("thin_repair", &["-i", "/dev/mapper/pgs--test-pool_tmeta", "-o", "/dev/mapper/pgs--test-repaired"]).await;
    run("thin_check", &["--clear-needs-check-flag", "/dev/mapper/pgs--test-repaired"]).await;
    run("lvm", &["lvchange", "-an", "pgs-test/pool_tmeta", "pgs-test/repaired"]).await;
    run("lvm", &["lvconvert", "-y", "--thinpool", "pgs-test/pool", "--poolmetadata", "pgs-test/repaired"]).await;
}

/// Writes one block every 6 MiB of the device, and returns whether all writes succeeded.
fn touch(device: &Path) -> bool {
    use std::os::unix::fs::FileExt;
    let file = fs::OpenOptions::new().write(true).open(device).expect("it is active");
    let written = (0..190).all(|part| file.write_all_at(&[1; 4096], part * (6 << 20)).is_ok());
    written && file.sync_all().is_ok()
}

pub async fn metadata_that_is_full_keeps_what_was_synced_and_goes_on_when_it_was_repaired() {
    let mut bench = LvmFixture::with_metadata(FileSystemKind::Ext4, Bytes(4 << 20)).await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    let dir = volume.path.join("rows");
    fs::create_dir(&dir).expect("it can be written to");
    let synced = (0..100).filter(|number| write_synced(&dir.join(number.to_string())).is_ok()).count();
    fill_metadata().await;
    let usage = bench.driver().usage().await.expect("LVM answers");
    assert!(matches!(&usage.state, PoolState::Brimming { why } if why.contains("repair.md")), "{usage:?}");
    let refused = bench.driver().create(new_volume(2)).await;
    assert!(matches!(refused, Ok(Creation::Refused(_))), "{refused:?}");
    // Some of these writes need new chunks and fail. Count the writes that were synced.
    let more = (100..400).filter(|number| write_synced(&dir.join(number.to_string())).is_ok()).count();
    assert_eq!(
        bench.driver().extend_pool().await.expect("LVM answers"),
        None,
        "what needs a repair would take all and not use it"
    );
    stop(&bench).await;
    repair_into_more().await;
    bench.reopen().await;
    let usage = bench.driver().usage().await.expect("LVM answers");
    assert!(!matches!(usage.state, PoolState::Brimming { .. } | PoolState::Unwell { .. }), "{usage:?}");
    assert_eq!(bench.driver().open(volume.id).await.expect("it has room"), Some(volume.clone()));
    let there = fs::read_dir(&dir).expect("it is mounted").count();
    assert!(there >= synced + more, "{there} of {synced} and {more} files are there");
    write_synced(&volume.path.join("after")).expect("it can be written to again");
}

pub async fn a_volume_whose_disk_fails_says_so_and_is_back_with_its_disk() {
    let bench = bench().await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    write_synced(&volume.path.join("synced")).expect("it can be written to");
    let (data, table) = ("pgs--test-pool_tdata", run("dmsetup", &["table", "pgs--test-pool_tdata"]).await);
    run("dmsetup", &["wipe_table", "--noflush", "--nolockfs", data]).await;
    let gives_up = |number: usize| {
        let dir = volume.path.join(number.to_string());
        let made = fs::create_dir(&dir).and_then(|()| fs::File::open(&dir)?.sync_all());
        made.is_err_and(|error| error.kind() == ErrorKind::ReadOnlyFilesystem)
    };
    assert!((0..2000).any(gives_up), "its file system goes on without its disk");
    let opened = bench.driver().open(volume.id).await;
    let said = opened.expect_err("its disk fails").to_string();
    assert!(said.contains("vol--") && said.contains("check"), "{said}");
    run("dmsetup", &["load", data, "--table", table.trim()]).await;
    run("dmsetup", &["resume", data]).await;
    assert_eq!(bench.driver().open(volume.id).await.expect("its disk is back"), Some(volume.clone()));
    assert!(volume.path.join("synced").exists());
}

/// The host loses power while its pool is full. The replay of a journal needs new chunks, so it fails until there is room.
pub async fn a_journal_that_a_full_pool_cannot_replay_is_kept_until_there_is_room() {
    // Many more would fill the journal, and the kernel would write them in place.
    const DIRS: usize = 200;
    for kind in [FileSystemKind::Ext4, FileSystemKind::Xfs] {
        let mut bench = LvmFixture::soon_full(kind).await;
        let volume = made(bench.driver(), &NewVolume { size: Some(Bytes(1 << 30)), ..new_volume(1) }).await;
        rustix::fs::sync();
        (0..DIRS).for_each(|number| fs::create_dir(volume.path.join(number.to_string())).expect("it has room"));
        fs::File::open(&volume.path).and_then(|dir| dir.sync_all()).expect("it has room");
        let lv = path(&format!("vol-{}", volume.id));
        run("dmsetup", &["wipe_table", "--noflush", "--nolockfs", &lv.device().to_string_lossy()]).await;
        reboot(&mut bench).await;
        // xfs keeps these directories in chunks that it has already. Beside a snapshot, a write to them needs new ones.
        if kind == FileSystemKind::Xfs {
            run("lvm", &["lvcreate", "-y", "-s", "-n", "sharer", &lv.to_string()]).await;
        }
        fill_pool().await;
        let opened = bench.driver().open(volume.id).await;
        run("lvm", &["lvremove", "-y", "pgs-test/hog"]).await;
        assert_eq!(bench.driver().open(volume.id).await.expect("it has room"), Some(volume.clone()));
        let kept = (0..DIRS).filter(|number| fs::read_dir(volume.path.join(number.to_string())).is_ok()).count();
        assert_eq!(kept, DIRS, "{kind:?}");
        let said = opened.expect_err(kind.as_str()).to_string();
        assert!(said.contains("make room in its pool"), "{kind:?}: {said}");
    }
}

pub async fn a_file_system_with_errors_is_not_repaired_in_a_full_pool_after_a_reboot() {
    let mut bench = LvmFixture::soon_full(FileSystemKind::Ext4).await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    run("umount", &[&volume.path.parent().expect("a mount").to_string_lossy()]).await;
    run("debugfs", &["-w", "-R", "ssv state 3", &path(&format!("vol-{}", volume.id)).device().to_string_lossy()]).await;
    fill_pool().await;
    run("lvm", &["vgchange", "-an", group().as_str()]).await;
    bench.reopen().await;
    let said = bench.driver().open(volume.id).await.expect_err("its pool is full").to_string();
    assert!(said.contains("has errors, and its pool has no room"), "{said}");
    run("lvm", &["lvremove", "-y", "pgs-test/hog"]).await;
    assert_eq!(bench.driver().open(volume.id).await.expect("it has room"), Some(volume));
}

async fn fill_pool() {
    run("lvm", &["lvcreate", "-y", "-V", "2G", "--thin", "-n", "hog", "pgs-test/pool"]).await;
    let hog = format!("of={}", path("hog").device().display());
    Run::new("dd").args(["if=/dev/zero", &hog, "bs=1M", "oflag=direct"]).output().await.expect_err("it is full");
}

/// If two volume groups have the configured name, the driver cannot know which is meant, so it uses neither.
pub async fn two_groups_with_one_name_are_refused_until_one_has_another() {
    const FILTER: &str = "devices { global_filter = [ \"a|^/dev/vdd$|\", \"r|.*|\" ] }";
    let mut bench = bench().await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    run("wipefs", &["-a", "/dev/vdd"]).await;
    stop(&bench).await;
    run("lvm", &["vgcreate", "-y", "--config", FILTER, "pgs-test", "/dev/vdd"]).await;
    let refused = [
        bench.driver().usage().await.map(drop),
        bench.driver().list().await.map(drop),
        bench.driver().open(volume.id).await.map(drop),
        bench.driver().create(new_volume(2)).await.map(drop),
        bench.driver().remove(volume.id, &volume.tags, pgstead_volumes::Removal::Hard).await.map(drop),
        bench.driver().extend_pool().await.map(drop),
    ];
    for refused in refused {
        let said = refused.expect_err("there are two").to_string();
        assert!(said.contains("2 volume groups named pgs-test") && said.contains("vgrename"), "{said}");
    }
    let other = run("lvm", &["vgs", "--noheadings", "-o", "vg_uuid", "--config", FILTER, "pgs-test"]).await;
    run("lvm", &["vgrename", other.trim(), "pgs-other"]).await;
    bench.reopen().await;
    assert_eq!(bench.driver().open(volume.id).await.expect("it is meant"), Some(volume));
    run("lvm", &["vgremove", "-y", "pgs-other"]).await;
    run("wipefs", &["-a", "/dev/vdd"]).await;
}

/// Files that were put into a volume's mount point while the volume was not mounted are not pgstead's, and must be kept.
pub async fn files_of_others_below_a_mount_are_kept() {
    let mut bench = bench().await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    write_synced(&volume.path.join("ours")).expect("it can be written to");
    reboot(&mut bench).await;
    let place = bench.config().mounts.join(volume.id.to_string());
    fs::create_dir_all(place.join("data")).expect("it can be made");
    fs::write(place.join("data/theirs"), "x").expect("it can be written to");
    assert_eq!(bench.driver().open(volume.id).await.expect("it is whole"), Some(volume.clone()));
    assert!(volume.path.join("ours").exists() && !volume.path.join("theirs").exists());
    let removed = bench.driver().remove(volume.id, &volume.tags, pgstead_volumes::Removal::Hard).await;
    assert_eq!(removed.expect("nothing uses it"), Removed::Deleted);
    assert!(place.join("data/theirs").exists());
    fs::remove_dir_all(place).expect("it is a folder");
}

pub async fn ballast_gives_a_full_pool_room_when_a_person_says_so() {
    let bench = bench().await;
    let lvm = Lvm::find().await.expect("the machine has LVM");
    let group = lvm.group(&group()).await.expect("LVM answers").expect("it is there");
    let all = reserve_in_group(bench.config(), group.free).await.expect("nobody else wants it");
    assert_eq!(all, group.free);
    let more = reserve_in_group(bench.config(), Bytes(all.0 + 1)).await;
    assert!(matches!(more, Err(BallastError::Smaller { .. })), "{more:?}");
    assert_eq!(reserve_in_group(bench.config(), all).await.expect("it is there"), all);
    assert_eq!(bench.driver().usage().await.expect("the pool is well").ballast, all);
    assert!(bench.driver().list().await.expect("LVM answers").strays.is_empty());

    run("lvm", &["lvcreate", "-y", "-V", "4G", "-T", "pgs-test/pool", "-n", "hog"]).await;
    let hog = path("hog").device();
    let fill =
        || Run::new("dd").args(["if=/dev/zero", &format!("of={}", hog.display()), "bs=1M", "oflag=direct"]).output();
    fill().await.expect_err("the pool has no room for it");
    assert_eq!(bench.driver().extend_pool().await.expect("there is nothing to give"), None);
    let full = bench.driver().usage().await.expect("LVM answers");
    assert!(matches!(full.state, PoolState::Brimming { .. }) && full.spare == Bytes(0), "{full:?}");

    // Simulate a backup that was killed while it held the metadata snapshot, which keeps deleted blocks allocated.
    let (pool, to) = (path("pool"), dir("backups"));
    lvm.hold_metadata(&pool).await.expect("nobody holds it");
    fs::create_dir_all(to.join(".new")).expect("it can be made");
    let refused = bench.driver().back_up(&to).await;
    assert!(matches!(refused, Err(VolumeError::NotBackedUp { .. })), "{refused:?}");
    assert!(!lvm.holds_metadata(&pool).await.expect("it is active"));

    assert_eq!(release_in_group(bench.config()).await.expect("it is there"), all);
    assert_eq!(release_in_group(bench.config()).await.expect("there is none"), Bytes(0));
    assert!(bench.driver().extend_pool().await.expect("there is room again").is_some());
    let usage = bench.driver().usage().await.expect("LVM answers");
    assert!(!matches!(usage.state, PoolState::Brimming { .. }) && usage.ballast == Bytes(0), "{usage:?}");
    // Each call of `extend_pool` extends the thin pool by a fifth.
    while bench.driver().extend_pool().await.expect("the group has room, or not").is_some() {}
    made(bench.driver(), &new_volume(1)).await;

    // A logical volume named `ballast` that pgstead did not create is neither counted nor removed.
    run("lvm", &["lvremove", "-y", "pgs-test/hog"]).await;
    run("lvm", &["lvcreate", "-y", "-V", "100M", "-T", "pgs-test/pool", "-n", "ballast"]).await;
    let theirs = release_in_group(bench.config()).await;
    assert!(matches!(theirs, Err(BallastError::NotOurs { .. })), "{theirs:?}");
    assert_eq!(bench.driver().usage().await.expect("LVM answers").ballast, Bytes(0));
}
