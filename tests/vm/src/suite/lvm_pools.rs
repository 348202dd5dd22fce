//! Tests the creation of pools on disks of different sizes and contents, their layout and zeroing, and volume groups that LVM ignores on
//! this host.

use super::contract::{Bench, made, new_volume};
use super::lvm_driver::{path, run, stop};
use super::lvm_fixture::{LvmFixture, group};
use pgstead_lvm::{Kind, Lvm};
use pgstead_types::storage::SnapshotWhy;
use pgstead_types::{Bytes, SnapshotId};
use pgstead_volumes::{
    DiskError, FileSystemKind, LvmConfig, LvmDriver, LvmPoolError, MakePoolError, NewSnapshot, PoolProgress,
    PoolRequest, Removal, Snapshotted, make_pool, plan_pool,
};
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;

const DISK: &str = "/dev/vdd";

fn asked(device: &str, wipe: bool) -> PoolRequest {
    PoolRequest {
        group: "made".parse().expect("a name"),
        pool: "pool".parse().expect("a name"),
        devices: vec![device.into()],
        wipe,
        ballast: None,
    }
}

pub async fn a_disk_of_30_tib_becomes_a_pool() {
    run("wipefs", &["-a", DISK]).await;
    run("mkfs.xfs", &["-q", "-f", DISK]).await;
    fs::create_dir_all("/run/large").expect("it can be made");
    run("mount", &[DISK, "/run/large"]).await;
    // Simulate a 30 TiB disk with a sparse file, in which only written blocks use space.
    run("truncate", &["-s", "30T", "/run/large/disk"]).await;
    let device = run("losetup", &["--find", "--show", "/run/large/disk"]).await;
    let device = device.trim();
    let mut plan = plan_pool(asked(device, false)).await.expect("it is empty");
    // Give the thin pool a smaller metadata volume than `plan_pool` chose. LVM writes that whole volume once, and the test disk is too
    // small for the planned size.
    plan.metadata = Bytes(256 << 20);
    make_pool(&plan).await.expect("any size will do");
    let lvm = Lvm::find().await.expect("the machine has LVM");
    let all = lvm.volumes(&"made".parse().expect("a name")).await.expect("LVM answers");
    let pool = all.iter().find(|held| held.name.as_str() == "pool").expect("it was made");
    assert!(matches!(pool.kind, Kind::ThinPool { chunk: Bytes(262_144), .. }), "{pool:?}");
    assert!(pool.size.0 > 25 << 40, "{pool:?}");
    run("lvm", &["vgremove", "-ff", "-y", "made"]).await;
    run("losetup", &["--detach", device]).await;
    run("umount", &["/run/large"]).await;
    run("wipefs", &["-a", DISK]).await;
}

/// Linux 6.1 flushes a disk for each segment of the pool's data.
pub async fn a_pools_data_stays_one_segment_when_it_grows() {
    run("wipefs", &["-a", DISK]).await;
    make_pool(&plan_pool(asked(DISK, true)).await.expect("it may be wiped")).await.expect("nothing uses it");
    run("lvm", &["lvextend", "-y", "--extents", "+100%FREE", "made/pool"]).await;
    let segments = run("lvm", &["lvs", "--all", "--noheadings", "-o", "seg_count", "made/pool_tdata"]).await;
    run("lvm", &["vgremove", "-ff", "-y", "made"]).await;
    run("wipefs", &["-a", DISK]).await;
    assert_eq!(segments.trim(), "1");
}

pub async fn a_new_volume_shows_no_blocks_of_a_removed_one() {
    let mut bench = LvmFixture::new(FileSystemKind::Ext4).await;
    assert!(!shows_old_blocks(&bench).await, "a new pool does not zero its chunks");
    run("lvm", &["lvchange", "-y", "--zero", "n", "pgs-test/pool"]).await;
    assert!(shows_old_blocks(&bench).await, "the test finds no old blocks even without zeroing");
    bench.reopen().await;
    assert!(!shows_old_blocks(&bench).await, "the driver has not turned zeroing on again");
}

/// Fills a thin volume and removes it. Returns whether the device of the next volume shows any of that data.
async fn shows_old_blocks(bench: &LvmFixture) -> bool {
    const OLD: &[u8; 16] = b"another tenant.\n";
    let mut blocks = OLD.repeat(1 << 20);
    // After an activation, a pool allocates from its first free chunk. So both volumes get the same chunks.
    stop(bench).await;
    run("lvm", &["lvcreate", "-y", "-V", "16M", "--thin", "-n", "earlier", "pgs-test/pool"]).await;
    let earlier = OpenOptions::new().write(true).open(path("earlier").device()).expect("it is active");
    earlier.write_all_at(&blocks, 0).and_then(|()| earlier.sync_all()).expect("the pool has room");
    drop(earlier);
    run("lvm", &["lvremove", "-y", "pgs-test/earlier"]).await;
    stop(bench).await;

    // `mkfs` writes only parts of some chunks.
    let new = new_volume(1);
    made(bench.driver(), &new).await;
    let device = path(&format!("vol-{}", new.id)).device();
    File::open(device).and_then(|device| device.read_exact_at(&mut blocks, 0)).expect("it is active");
    bench.driver().remove(new.id, &new.tags, Removal::Hard).await.expect("nothing uses it");
    blocks.chunks(512).any(|sector| sector.starts_with(OLD))
}

pub async fn a_pool_that_cannot_be_made_leaves_nothing() {
    run("wipefs", &["-a", DISK]).await;
    run("mkfs.ext4", &["-q", "-F", DISK]).await;
    let plan = plan_pool(asked(DISK, true)).await.expect("it may be wiped");
    let mut too_much = plan.clone();
    too_much.data = Bytes(1 << 50);
    let error = make_pool(&too_much).await.expect_err("the disk is smaller");
    assert!(matches!(error, MakePoolError::TakenBack(_)), "{error:?}");
    let lvm = Lvm::find().await.expect("the machine has LVM");
    assert_eq!(lvm.group(&"made".parse().expect("a name")).await.expect("LVM answers"), None);
    let is_it = |path: &Path| path == Path::new(DISK);
    let left = lvm.devices().await.expect("LVM answers").into_iter().filter_map(|held| held.device);
    assert!(!left.into_iter().any(|path| is_it(&path)), "its disk is still LVM's");
    // Simulate an interrupted pool creation that left only the volume group. A second attempt that fails must keep that group, and a third
    // attempt must complete the pool.
    run("lvm", &["vgcreate", "-y", "--addtag", "pgstead", "--addtag", "pgstead.pool=pool", "made", DISK]).await;
    let mut begun = plan_pool(asked(DISK, false)).await.expect("it goes on");
    assert_eq!(begun.state, PoolProgress::Group);
    let data = std::mem::replace(&mut begun.data, Bytes(1 << 50));
    assert!(matches!(make_pool(&begun).await, Err(MakePoolError::NotWhole(_))));
    begun.data = data;
    make_pool(&begun).await.expect("there is room for that");
    run("lvm", &["vgremove", "-ff", "-y", "made"]).await;
    run("wipefs", &["-a", DISK]).await;
}

/// Disks in formats that several hosts may share must not be wiped. The test simulates each format by writing its magic bytes to the disk.
pub async fn disks_that_other_hosts_may_need_are_not_wiped() {
    const MAGICS: [(&str, u64, &[u8]); 6] = [
        ("oracleasm", 32, b"ORCLDISK"),
        ("vdo", 0, b"dmvdo001"),
        ("ocfs2", 4096, b"OCFSV2"),
        ("gfs2", 65_536, b"\x01\x16\x19\x70\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\x64\0\0\0\0\0\0\x07\x09\0\0\x07\x6c"),
        ("VMFS_volume_member", 1 << 20, b"\x0d\xd0\x01\xc0"),
        ("bcachefs", 4096 + 24, b"\xc6\x85\x73\xf6\x66\xce\x90\xa9\xd9\x6a\x60\xcf\x80\x3d\xf7\xef"),
    ];
    run("wipefs", &["-a", DISK]).await;
    for (kind, at, magic) in MAGICS {
        let disk = OpenOptions::new().write(true).open(DISK).expect("it is there");
        disk.write_all_at(&[0; 128 << 10], 0).expect("nothing uses it");
        disk.write_all_at(&[0; 4096], 1 << 20).expect("nothing uses it");
        disk.write_all_at(magic, at).expect("nothing uses it");
        disk.sync_all().expect("nothing uses it");
        let refused = plan_pool(asked(DISK, true)).await;
        let Err(MakePoolError::Disk(DiskError::PartOfMore { what, .. })) = &refused else {
            panic!("{kind}: {refused:?}")
        };
        assert_eq!(what, kind);
    }
    run("wipefs", &["-a", DISK]).await;
    run("dd", &["if=/dev/zero", "of=/dev/vdd", "bs=1M", "count=2"]).await;
}

pub async fn a_group_that_lvm_leaves_alone_is_told_as_what_it_is() {
    let mut bench = LvmFixture::new(FileSystemKind::Ext4).await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    stop(&bench).await;
    let open =
        async || LvmDriver::open(LvmConfig { mounts: "/run/others".into(), ..bench.config().clone() }).await.map(drop);
    // Give the volume group another system ID, as after a change of host name or with another host's disks.
    run("lvm", &["vgchange", "-y", "--systemid", "db0", group().as_str()]).await;
    let error = open().await.expect_err("it is another host's");
    assert!(
        matches!(error, LvmPoolError::NoGroup(_)) && error.to_string().contains("its system id is \"db0\""),
        "{error}"
    );
    // The error message quotes an LVM command that assigns the volume group to this host. Run it, and the pool must open.
    let said = error.to_string();
    run("sh", &["-c", &format!("lvm {}", said.split('`').nth(1).expect("a command"))]).await;
    open().await.expect("it is this host's");

    // Filter the disk out, which has the same effect as a disk that is missing from LVM's devices file.
    let local = fs::read_to_string("/etc/lvm/lvmlocal.conf").expect("the machine has one");
    let filter = local.replace("devices {", "devices {\n    global_filter = [ \"r|/dev/vdc|\" ]");
    fs::write("/etc/lvm/lvmlocal.conf", filter).expect("it can be written");
    let filtered = open().await;
    fs::write("/etc/lvm/lvmlocal.conf", local).expect("it can be written");
    let error = filtered.expect_err("LVM does not look at its disk").to_string();
    assert!(error.contains("is on /dev/vdc, which LVM does not use on this host"), "{error}");

    run("lvm", &["vgexport", group().as_str()]).await;
    let error = open().await.expect_err("it is on its way").to_string();
    assert!(error.contains("`vgimport pgs-test`"), "{error}");
    run("lvm", &["vgimport", group().as_str()]).await;
    bench.reopen().await;
    assert_eq!(bench.driver().open(volume.id).await.expect("it is whole"), Some(volume));
}

pub async fn a_host_that_starts_activates_no_snapshot() {
    let mut bench = LvmFixture::new(FileSystemKind::Ext4).await;
    let volume = made(bench.driver(), &new_volume(1)).await;
    let id = SnapshotId::from_u128(7);
    let asked = NewSnapshot { id, of: volume.id, why: SnapshotWhy::Asked, expires: None };
    let taken = bench.driver().snapshot(asked).await.expect("there is room");
    assert!(matches!(taken, Snapshotted::Made(_)), "{taken:?}");
    stop(&bench).await;
    run("lvm", &["vgchange", "-aay", group().as_str()]).await;
    let lvm = Lvm::find().await.expect("the machine has LVM");
    for (name, is_active) in [(format!("vol-{}", volume.id), true), (format!("snap-{id}"), false)] {
        let held = lvm.volume(&path(&name)).await.expect("LVM answers").expect("it is there");
        assert_eq!(held.active, is_active, "{held:?}");
    }
    bench.reopen().await;
    assert!(bench.driver().remove_snapshot(id).await.expect("nothing uses it"));
}
