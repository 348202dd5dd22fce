//! Tests behaviour that only the LVM driver has: volumes return after a reboot, are checked after a crash, and are not touched if their
//! state is unexpected.

use super::contract::{Bench, made, new_volume, tags};
use super::lvm_fixture::{LvmFixture, close_mappings, group};
use pgstead_lvm::{Kind, LvPath, Lvm, Run, WhenFull};
use pgstead_types::storage::{PoolState, SnapshotWhy};
use pgstead_types::{Bytes, SnapshotId, Tick};
use pgstead_volumes::{
    Creation, DiskError, FileSystemKind, LvmConfig, LvmDriver, LvmPoolError, MakePoolError, NewSnapshot, NewVolume,
    PoolProgress, PoolRequest, Refusal, Snapshotted, StrayKind, VolumeError, make_pool, plan_pool,
};
use rustix::io::Errno;
use std::fs;
use std::path::Path;
use std::time::Duration;

pub async fn run(program: &str, args: &[&str]) -> String {
    let run = Run::new(program).args(args.iter().copied()).deadline(Duration::from_secs(300));
    run.output().await.expect("the test runs only what succeeds").stdout
}

async fn bench() -> LvmFixture {
    LvmFixture::new(FileSystemKind::Ext4).await
}

pub fn path(name: &str) -> LvPath {
    LvPath { group: group(), name: name.parse().expect("a name") }
}

/// Simulates a reboot: unmounts and deactivates all volumes, and reopens the driver.
pub async fn reboot(bench: &mut LvmFixture) {
    stop(bench).await;
    bench.reopen().await;
}

pub async fn stop(bench: &LvmFixture) {
    for entry in fs::read_dir(&bench.config().mounts).expect("it is there").flatten() {
        // `-R` also unmounts a separate WAL volume inside the data volume.
        run("umount", &["-R", &entry.path().to_string_lossy()]).await;
    }
    close_mappings().await;
    run("lvm", &["vgchange", "-an", group().as_str()]).await;
}

pub async fn a_volume_is_back_after_a_reboot_with_what_is_in_it() {
    let mut bench = bench().await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    fs::write(volume.path.join("PG_VERSION"), "15").expect("it can be written to");
    reboot(&mut bench).await;
    assert!(!volume.path.exists());
    assert_eq!(bench.driver().open(volume.id).await.expect("it is whole"), Some(volume.clone()));
    assert_eq!(fs::read_to_string(volume.path.join("PG_VERSION")).expect("it was written"), "15");
    // Opening a volume that is already mounted succeeds too.
    assert_eq!(bench.driver().open(volume.id).await.expect("it is mounted"), Some(volume));
}

pub async fn a_creation_that_was_cut_short_is_no_volume_and_leaves_nothing() {
    let mut bench = bench().await;
    let new = new_volume(5);
    let volume = made(bench.driver(), &new).await;
    let (whole, half) = (format!("vol-{}", new.id), format!("new-{}", new.id));
    let lvm = Lvm::find().await.expect("the machine has LVM");
    // Simulate a crash just before a new volume is renamed to its final name: the volume has a file system and is still mounted.
    lvm.rename(&path(&whole), &half.parse().expect("a name")).await.expect("it is there");
    let inventory = bench.driver().list().await.expect("LVM answers");
    assert!(inventory.volumes.is_empty());
    assert_eq!(inventory.strays.iter().map(|stray| stray.kind.clone()).collect::<Vec<_>>(), [StrayKind::Unfinished]);
    assert_eq!(bench.driver().open(new.id).await.expect("LVM answers"), None);
    bench.reopen().await;
    assert_eq!(bench.driver().list().await.expect("LVM answers"), Default::default());
    assert!(!volume.path.exists());
    // Simulate a crash before `mkfs`. Then repeat the volume's creation without restarting the driver.
    made(bench.driver(), &new).await;
    bench.driver().remove(new.id, &new.tags, pgstead_volumes::Removal::Hard).await.expect("it is there");
    run("lvm", &["lvcreate", "-y", "-V", "512M", "--thin", "-n", &half, "--addtag", "pgstead", "pgs-test/pool"]).await;
    made(bench.driver(), &new).await;
    assert_eq!(bench.driver().list().await.expect("LVM answers").strays, []);
}

/// The logical volume is extended but its file system is not, as if the daemon was killed or power was lost between the two steps.
pub async fn a_growth_that_was_cut_short_is_finished_at_the_next_opening() {
    use FileSystemKind::{Ext4, Xfs};
    for (kind, loses_power) in [(Ext4, true), (Ext4, false), (Xfs, true), (Xfs, false)] {
        let mut bench = LvmFixture::new(kind).await;
        let volume = made(bench.driver(), &new_volume(1)).await;
        let room =
            || rustix::fs::statvfs(&volume.path).map(|found| found.f_blocks * found.f_frsize).expect("it is mounted");
        let before = room();
        let (lvm, held) = (Lvm::find().await.expect("the machine has LVM"), path(&format!("vol-{}", volume.id)));
        let Bytes(size) = volume.size.expect("it has one");
        lvm.extend(&held, Bytes(size + (256 << 20))).await.expect("there is room");
        assert_eq!(room(), before);
        match loses_power {
            true => reboot(&mut bench).await,
            false => bench.reopen().await,
        }
        bench.driver().open(volume.id).await.expect("it is whole").expect("it is there");
        assert!(room() >= before + (200 << 20), "{kind:?}: {before} bytes before, {} after", room());
    }
}

pub async fn what_is_deleted_in_a_volume_gives_its_room_back_to_the_pool() {
    for kind in [FileSystemKind::Ext4, FileSystemKind::Xfs] {
        let bench = LvmFixture::new(kind).await;
        let volume = made(bench.driver(), &new_volume(1)).await;
        let used = async || bench.driver().usage().await.expect("LVM answers").used;
        let (file, whole) = (volume.path.join("rows"), || fs::File::open(&volume.path).expect("it is there"));
        let before = used().await;
        fs::write(&file, vec![7; 200 << 20]).expect("it has room");
        rustix::fs::syncfs(whole()).expect("the disk is well");
        let full = used().await;
        assert!(full.0 >= before.0 + (190 << 20), "{kind:?}: {before} before, {full} after");
        fs::remove_file(&file).expect("it is there");
        // Wait: the file system sends discards with later journal commits, and the thin pool's usage changes with its next metadata commit.
        let begun = Tick::now();
        while used().await.0 > before.0 + (20 << 20) {
            assert!(Tick::now().since(begun) < Duration::from_secs(60), "{kind:?}: {} are used still", used().await);
            rustix::fs::syncfs(whole()).expect("the disk is well");
        }
    }
}

pub async fn a_snapshot_has_what_was_written_before_it_though_nobody_synced_it() {
    let bench = bench().await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    fs::write(volume.path.join("rows"), "before").expect("it can be written to");
    let new = NewSnapshot { id: SnapshotId::from_u128(1), of: volume.id, why: SnapshotWhy::Asked, expires: None };
    let taken = bench.driver().snapshot(new.clone()).await.expect("the pool has room");
    assert!(matches!(taken, Snapshotted::Made(_)), "{taken:?}");
    fs::write(volume.path.join("rows"), "after").expect("it can be written to");
    let (lvm, held) = (Lvm::find().await.expect("the machine has LVM"), path(&format!("snap-{}", new.id)));
    lvm.activate(&held).await.expect("it is there");
    fs::create_dir_all("/run/look").expect("it can be made");
    run("mount", &["-o", "ro,noload", &held.device().to_string_lossy(), "/run/look"]).await;
    let rows = fs::read_to_string("/run/look/data/rows").expect("it was there");
    // A snapshot that an operator has mounted must not be removed.
    bench.driver().remove_snapshot(new.id).await.expect_err("it is mounted");
    run("umount", &["/run/look"]).await;
    assert_eq!(rows, "before");
    assert!(bench.driver().remove_snapshot(new.id).await.expect("nothing uses it"));
}

pub async fn what_is_not_ours_is_not_looked_at() {
    let bench = bench().await;
    let new = new_volume(1);
    // Create one volume with pgstead's name but not its tag, and one with the tag but another name.
    run("lvm", &["lvcreate", "-y", "-V", "64M", "--thin", "-n", &format!("new-{}", new.id), "pgs-test/pool"]).await;
    run("lvm", &["lvcreate", "-y", "-V", "64M", "--thin", "-n", "other", "--addtag", "pgstead", "pgs-test/pool"]).await;
    assert_eq!(bench.driver().list().await.expect("LVM answers"), Default::default());
    // The driver must not remove a logical volume that lacks pgstead's tag, even if it needs that name to create a volume.
    let create = bench.driver().create(new.clone()).await;
    assert!(matches!(create, Err(VolumeError::Unreadable { .. })), "{create:?}");
    let lvm = Lvm::find().await.expect("the machine has LVM");
    assert!(lvm.volume(&path(&format!("new-{}", new.id))).await.expect("LVM answers").is_some());
    // A logical volume named `vol-<id>` is reported even without pgstead's tag.
    run("lvm", &["lvcreate", "-y", "-V", "64M", "--thin", "-n", &format!("vol-{}", new.id), "pgs-test/pool"]).await;
    let strays = bench.driver().list().await.expect("LVM answers").strays;
    assert!(matches!(strays[0].kind, StrayKind::Unreadable { .. }), "{strays:?}");
}

pub async fn a_disk_with_a_file_system_is_not_made_a_pool_of() {
    let lvm = Lvm::find().await.expect("the machine has LVM");
    run("mkfs.ext4", &["-q", "-F", "/dev/vdd"]).await;
    let made = lvm.create_group(&"other".parse().expect("a name"), &["/dev/vdd".into()], &Default::default()).await;
    assert!(made.is_err(), "its file system would be gone");
    run("e2fsck", &["-n", "/dev/vdd"]).await;
}

pub async fn a_pool_is_made_of_disks_that_hold_nothing_and_goes_on_where_it_stopped() {
    let name = |name: &str| name.parse().expect("a name");
    let ask = |devices: &[&str], wipe| PoolRequest {
        group: "made".parse().expect("a name"),
        pool: "pool".parse().expect("a name"),
        devices: devices.iter().map(Into::into).collect(),
        wipe,
        ballast: None,
    };
    let disk = "/dev/vdd";
    run("mkfs.ext4", &["-q", "-F", disk]).await;
    // Planning refuses a disk with a file system, a mounted disk, and paths that are not usable disks.
    let holds = plan_pool(ask(&[disk], false)).await;
    assert!(
        matches!(&holds, Err(MakePoolError::Disk(DiskError::Holds { holds, .. })) if holds == &["ext4"]),
        "{holds:?}"
    );
    fs::create_dir_all("/run/other").expect("it can be made");
    run("mount", &[disk, "/run/other"]).await;
    let in_use = plan_pool(ask(&[disk], true)).await;
    assert!(matches!(in_use, Err(MakePoolError::Disk(DiskError::InUse { .. }))), "{in_use:?}");
    run("umount", &["/run/other"]).await;
    for (devices, said) in [
        (vec![], "at least one"),
        (vec![disk, disk], "twice"),
        (vec!["/dev/nosuch"], "cannot be looked at"),
        (vec!["/proc/self/exe"], "not a block device"),
    ] {
        let refused = plan_pool(ask(&devices, true)).await.expect_err("it cannot be").to_string();
        assert!(refused.contains(said), "{refused}");
    }
    // Planning refuses unknown data on a disk, and a physical volume of another volume group even if it is not open.
    run("wipefs", &["-a", disk]).await;
    let unknown = plan_pool(ask(&[disk], false)).await;
    assert!(matches!(unknown, Err(MakePoolError::Disk(DiskError::Holds { .. }))), "{unknown:?}");
    run("lvm", &["vgcreate", "-y", "older", disk]).await;
    let of_another = plan_pool(ask(&[disk], true)).await;
    assert!(matches!(of_another, Err(MakePoolError::Disk(DiskError::PartOfMore { .. }))), "{of_another:?}");
    run("lvm", &["vgremove", "-y", "older"]).await;
    run("lvm", &["pvremove", "-y", disk]).await;
    run("mkfs.ext4", &["-q", "-F", disk]).await;
    // The creation is refused if the disk has changed since the plan was shown.
    let shown = plan_pool(ask(&[disk], true)).await.expect("it may be wiped");
    run("mkfs.xfs", &["-q", "-f", disk]).await;
    let changed = make_pool(&shown).await;
    assert!(matches!(changed, Err(MakePoolError::Changed { .. })), "{changed:?}");
    run("wipefs", &["-a", disk]).await;
    run("mkfs.ext4", &["-q", "-F", disk]).await;
    // Planning leaves the disk's file system intact.
    let plan = plan_pool(ask(&[disk], true)).await.expect("it may be wiped");
    assert_eq!(
        (plan.state, plan.devices[0].holds.as_slice()),
        (PoolProgress::Nothing, ["ext4".to_string()].as_slice())
    );
    run("e2fsck", &["-n", disk]).await;
    make_pool(&plan).await.expect("nothing uses it");
    assert_eq!(plan_pool(ask(&[disk], false)).await.expect("it is ours").state, PoolProgress::Whole);
    make_pool(&plan_pool(ask(&[disk], false)).await.expect("it is ours")).await.expect("there is nothing to do");

    // Simulate a creation that was interrupted after `vgcreate`.
    run("lvm", &["lvremove", "-y", "made/pool"]).await;
    let begun = plan_pool(ask(&[disk], false)).await.expect("it goes on");
    assert_eq!(begun.state, PoolProgress::Group);
    make_pool(&begun).await.expect("the group is there");
    let lvm = Lvm::find().await.expect("the machine has LVM");
    let made = lvm.volume(&LvPath { group: name("made"), name: "pool".parse().expect("a name") }).await;
    let made = made.expect("LVM answers").expect("it is there");
    assert!(matches!(made.kind, Kind::ThinPool { when_full: WhenFull::Error, .. }), "{made:?}");
    assert!(made.size.0 >= plan.data.0, "{made:?}");
    // Planning a pool must fail if its volume group already exists and was created for a pool with another name.
    let other = PoolRequest { pool: "data".parse().expect("a name"), ..ask(&[disk], false) };
    let taken = plan_pool(other).await;
    assert!(matches!(taken, Err(MakePoolError::GroupTaken { .. })), "{taken:?}");

    // Check that the LVM driver can use the thin pool that `make_pool` has just created.
    let config = LvmConfig {
        group: name("made"),
        pool: "pool".parse().expect("a name"),
        mounts: "/run/made".into(),
        file_system: FileSystemKind::Ext4,
        node: None,
        loop_files: Vec::new(),
        size_default: Some(Bytes(512 << 20)),
        encrypts: false,
        keys: "/run/keys-made".into(),
    };
    let driver = LvmDriver::open(config).await.expect("the pool is there");
    let new = new_volume(1);
    pgstead_volumes::VolumeDriver::create(&driver, new.clone()).await.expect("there is room");
    pgstead_volumes::VolumeDriver::remove(&driver, new.id, &new.tags, pgstead_volumes::Removal::Hard)
        .await
        .expect("it is there");
    run("lvm", &["vgremove", "-ff", "-y", "made"]).await;
    run("wipefs", &["-a", disk]).await;
}

/// Simulates a power cut by replacing the volume with a thin snapshot of its current state.
async fn cut_power(bench: &mut LvmFixture, id: pgstead_types::VolumeId) {
    let lvm = Lvm::find().await.expect("the machine has LVM");
    let name = path(&format!("vol-{id}"));
    let tags = lvm.volume(&name).await.expect("LVM answers").expect("it is there").tags;
    let (cut, use_as) = ("cut".parse().expect("a name"), pgstead_lvm::SnapshotUse::Written);
    let cut = pgstead_lvm::Snapshot { of: name.clone(), name: cut, tags, use_as };
    lvm.snapshot(&cut).await.expect("the pool has room");
    reboot(bench).await;
    lvm.remove(&name).await.expect("it is not in use");
    lvm.rename(&path("cut"), &name.name).await.expect("it is there");
}

pub async fn a_volume_comes_back_after_a_power_cut_with_what_was_synced() {
    for kind in [FileSystemKind::Ext4, FileSystemKind::Xfs] {
        let mut bench = LvmFixture::new(kind).await;
        let volume = made(bench.driver(), &new_volume(1)).await;
        for number in 0..50 {
            let file = volume.path.join(number.to_string());
            fs::write(&file, "x").expect("it can be written to");
            fs::File::open(file).and_then(|file| file.sync_all()).expect("it can be synced");
        }
        cut_power(&mut bench, volume.id).await;
        assert_eq!(bench.driver().open(volume.id).await.expect("its log is replayed"), Some(volume.clone()));
        assert_eq!(fs::read_dir(&volume.path).expect("it is mounted").count(), 50);
    }
}

pub async fn a_file_system_that_became_read_only_is_mounted_anew_when_nothing_uses_it() {
    let bench = bench().await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    let place = bench.config().mounts.join(volume.id.to_string());
    run("mount", &["-o", "remount,ro", &place.to_string_lossy()]).await;
    let user = fs::File::open(&volume.path).expect("it is mounted");
    let opened = bench.driver().open(volume.id).await;
    let Err(VolumeError::Unusable { why, .. }) = opened else { panic!("expected it not to be usable, got {opened:?}") };
    assert!(why.contains("takes no writes"), "{why}");
    drop(user);
    assert_eq!(bench.driver().open(volume.id).await.expect("it is free"), Some(volume.clone()));
    fs::write(volume.path.join("PG_VERSION"), "15").expect("it can be written to again");
}

/// In a full thin pool the file system cannot write its journal and stops. The kernel's mount table does not always show that.
pub async fn a_volume_whose_pool_was_full_can_be_written_to_again_once_it_has_room() {
    for kind in [FileSystemKind::Ext4, FileSystemKind::Xfs] {
        let bench = LvmFixture::soon_full(kind).await;
        let volume = made(bench.driver(), &NewVolume { size: Some(Bytes(1 << 30)), ..new_volume(1) }).await;
        fs::write(volume.path.join("synced"), "x").expect("it can be written to");
        rustix::fs::sync();
        run("lvm", &["lvcreate", "-y", "-V", "2G", "--thin", "-n", "hog", "pgs-test/pool"]).await;
        let hog = path("hog").device();
        let full = Run::new("dd").args(["if=/dev/zero", &format!("of={}", hog.display()), "bs=1M", "oflag=direct"]);
        full.output().await.expect_err("the pool has no room for it");
        let write = |number: usize| {
            let dir = volume.path.join(format!("more-{number}"));
            fs::create_dir(&dir).and_then(|()| fs::File::open(&dir)?.sync_all())
        };
        // ext4 aborts its journal when the journal reaches an unallocated chunk. xfs waits for space, and would eventually block forever.
        let changes = if kind == FileSystemKind::Ext4 { 2000 } else { 5 };
        let gave_up = (0..changes).filter_map(|number| write(number).err()).fold(None, |_, error| Some(error));
        // ext4 then answers with EROFS in Linux 6.1, and with EIO in 6.12.
        let has_stopped = |error| matches!(Errno::from_io_error(error), Some(Errno::ROFS | Errno::IO));
        let expected = (kind == FileSystemKind::Ext4).then_some(true);
        assert_eq!(gave_up.as_ref().map(has_stopped), expected, "{kind:?}: {gave_up:?}");
        if kind == FileSystemKind::Ext4 {
            let opened = bench.driver().open(volume.id).await;
            let Err(VolumeError::Unusable { why, .. }) = opened else { panic!("its pool is full: {opened:?}") };
            assert!(why.contains("no room"), "{why}");
        }
        run("lvm", &["lvremove", "-y", "pgs-test/hog"]).await;
        assert_eq!(bench.driver().open(volume.id).await.expect("it has room"), Some(volume.clone()));
        let file = volume.path.join("after");
        fs::write(&file, "x").and_then(|()| fs::File::open(&file)?.sync_all()).expect("it can be written to again");
        assert_eq!(fs::read_to_string(volume.path.join("synced")).expect("it was synced"), "x");
    }
}

pub async fn a_volume_with_odd_tags_is_reported_and_never_touched() {
    let bench = bench().await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    fs::write(volume.path.join("precious"), "x").expect("it can be written to");
    let name = format!("pgs-test/vol-{}", volume.id);
    let owner = format!("pgstead.member={}", tags(1).member);
    for change in [["--deltag", owner.as_str()], ["--addtag", "pgstead.member=nonsense"]] {
        run("lvm", &["lvchange", "-y", change[0], change[1], &name]).await;
        let inventory = bench.driver().list().await.expect("LVM answers");
        assert!(inventory.volumes.is_empty(), "{inventory:?}");
        assert!(matches!(inventory.strays[0].kind, StrayKind::Unreadable { .. }), "{inventory:?}");
        let create = bench.driver().create(new_volume(1)).await;
        assert!(matches!(create, Err(VolumeError::Unreadable { .. })), "{create:?}");
        let remove = bench.driver().remove(volume.id, &volume.tags, pgstead_volumes::Removal::Hard).await;
        assert!(matches!(remove, Err(VolumeError::Unreadable { .. })), "{remove:?}");
    }
    assert!(volume.path.join("precious").exists());
}

pub async fn a_device_that_is_mounted_elsewhere_is_left_there() {
    let mut bench = bench().await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    let device = path(&format!("vol-{}", volume.id)).device();
    let place = bench.config().mounts.join(volume.id.to_string());
    run("umount", &[&place.to_string_lossy()]).await;
    run("mount", &[&device.to_string_lossy(), "/mnt"]).await;
    let opened = bench.driver().open(volume.id).await;
    assert!(matches!(opened, Err(VolumeError::MountedElsewhere { .. })), "{opened:?}");
    run("umount", &["/mnt"]).await;
    // The driver must also refuse to mount the volume over another file system that occupies its mount point.
    fs::create_dir_all(&place).expect("the folder can be made");
    run("mount", &["-t", "tmpfs", "tmpfs", &place.to_string_lossy()]).await;
    let opened = bench.driver().open(volume.id).await;
    assert!(matches!(opened, Err(VolumeError::OtherMounted { .. })), "{opened:?}");
    run("umount", &[&place.to_string_lossy()]).await;
    assert_eq!(bench.driver().open(volume.id).await.expect("it is free"), Some(volume));
    reboot(&mut bench).await;
}

pub async fn damage_that_a_check_cannot_mend_by_itself_is_left_for_a_person() {
    let bench = bench().await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    let place = bench.config().mounts.join(volume.id.to_string());
    let device = path(&format!("vol-{}", volume.id)).device();
    run("umount", &[&place.to_string_lossy()]).await;
    // Clear the root inode. `e2fsck -p` refuses to repair that, because it would have to invent a new root directory.
    run("debugfs", &["-w", "-R", "clri <2>", &device.to_string_lossy()]).await;
    let opened = bench.driver().open(volume.id).await;
    let Err(VolumeError::Damaged { said, .. }) = opened else { panic!("expected damage, got {opened:?}") };
    assert!(said.contains("UNEXPECTED INCONSISTENCY") || said.contains("fsck"), "{said}");
}

pub async fn a_pool_that_is_nearly_full_takes_no_volume_and_keeps_what_it_has() {
    let mut bench = LvmFixture::soon_full(FileSystemKind::Ext4).await;
    let big = NewVolume { size: Some(Bytes(2 << 30)), ..new_volume(1) };
    let volume = made(bench.driver(), &big).await;
    let file = volume.path.join("big");
    run("dd", &["if=/dev/zero", &format!("of={}", file.display()), "bs=1M", "count=1700", "oflag=direct"]).await;
    let answer = bench.driver().create(new_volume(2)).await.expect("a refusal is no failure");
    assert!(matches!(answer, Creation::Refused(Refusal::PoolNearlyFull { .. })), "{answer:?}");
    let usage = bench.driver().usage().await.expect("LVM answers");
    assert!(usage.used.0 > usage.total.0 / 5 * 4, "{usage:?}");
    assert!(matches!(usage.state, PoolState::NearlyFull { .. }), "{usage:?}");
    // The thin pool is extended while its volume group has free space.
    let total = usage.total;
    assert!(bench.driver().extend_pool().await.expect("the group has room").is_some());
    let usage = bench.driver().usage().await.expect("LVM answers");
    assert!(usage.total > total && usage.state == PoolState::Fine, "{usage:?}");
    assert_eq!(bench.driver().extend_pool().await.expect("LVM answers"), None, "{usage:?}");
    let lvm = Lvm::find().await.expect("the machine has LVM");
    assert!(lvm.volume(&path("pool")).await.expect("LVM answers").expect("it is there").size > total);
    // A repeated request to create an existing volume must succeed however full the pool is, because it needs no space.
    let again = bench.driver().create(big).await.expect("LVM answers");
    assert!(matches!(again, Creation::AlreadyThere(_)), "{again:?}");
    reboot(&mut bench).await;
    assert_eq!(bench.driver().open(volume.id).await.expect("it is whole"), Some(volume));
}

pub async fn a_volume_that_is_too_small_is_refused() {
    for (kind, size) in [(FileSystemKind::Ext4, 8 << 20), (FileSystemKind::Xfs, 200 << 20)] {
        let bench = LvmFixture::new(kind).await;
        let small = NewVolume { size: Some(Bytes(size)), ..new_volume(1) };
        let answer = bench.driver().create(small).await.expect("a refusal is no failure");
        assert!(matches!(answer, Creation::Refused(Refusal::TooSmall { .. })), "{answer:?}");
    }
}

pub async fn a_pool_that_is_not_there_is_said_so() {
    let bench = bench().await;
    let open = async |change: &dyn Fn(&mut pgstead_volumes::LvmConfig)| {
        let mut config = bench.config().clone();
        config.mounts = "/run/others".into();
        change(&mut config);
        LvmDriver::open(config).await.expect_err("nothing fits")
    };
    let error = open(&|config| config.group = "nowhere".parse().expect("a name")).await;
    assert!(matches!(error, LvmPoolError::NoGroup { .. }), "{error:?}");
    let error = open(&|config| config.pool = "nothing".parse().expect("a name")).await;
    assert!(matches!(error, LvmPoolError::NoPool { .. }), "{error:?}");
    let volume = made(bench.driver(), &new_volume(1)).await;
    let error = open(&|config| config.pool = format!("vol-{}", volume.id).parse().expect("a name")).await;
    assert!(matches!(error, LvmPoolError::NotThin { .. }), "{error:?}");
    let error = open(&|config| config.mounts = Path::new("mounts").into()).await;
    assert!(matches!(error, LvmPoolError::NotAbsolute { .. }), "{error:?}");
    let error = open(&|config| config.mounts = bench.config().mounts.clone()).await;
    assert!(matches!(error, LvmPoolError::InUse { .. }), "{error:?}");
    let error = open(&|config| config.mounts = Path::new("/tmp").into()).await;
    assert!(matches!(error, LvmPoolError::OthersWrite { .. }), "{error:?}");
}

pub async fn a_group_belongs_to_the_node_that_used_it_first() {
    let mut bench = bench().await;
    let open = async |node: u128, mounts: &str| {
        let node = Some(pgstead_types::NodeId::from_u128(node));
        LvmDriver::open(LvmConfig { node, mounts: mounts.into(), ..bench.config().clone() }).await
    };
    drop(open(1, "/run/others").await.expect("nobody has it"));
    drop(open(1, "/run/others").await.expect("it is its own"));
    let refused = open(2, "/run/others").await.expect_err("it is another node's");
    assert!(matches!(refused, LvmPoolError::OfAnotherNode { .. }), "{refused:?}");
    // The error message quotes an LVM command that removes the first node's claim on the volume group. Run it, and the second node must be
    // able to open the pool.
    let said = refused.to_string();
    let command = said.split('`').nth(1).expect("a command").to_string();
    let (program, args) = command.split_once(' ').expect("arguments");
    run("lvm", &std::iter::once(program).chain(args.split(' ')).collect::<Vec<_>>()).await;
    drop(open(2, "/run/others").await.expect("nobody has it"));
    bench.reopen().await;
}
