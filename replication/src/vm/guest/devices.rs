//! Loads the guest's drivers, and mounts its file systems.

use crate::atomic_files;
use crate::instance::InstanceConfig;
use crate::vm::disk_state::DiskState;
use crate::vm::wire::{BOOT_DISK, Boot, DATA_DISK, GUEST_IMAGE, GUEST_MODULES, IMAGE_DISK, copies_of, volume_of};
use pgstead_types::Bytes;
use rustix::mount::{MountFlags, mount, mount_bind, mount_move};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

const DATA_MOUNT: &str = "/disk";
/// `MODULE_INIT_COMPRESSED_FILE`.
const COMPRESSED: i32 = 4;
const HARMLESS: MountFlags = MountFlags::NOSUID.union(MountFlags::NODEV);

/// A container calls `pivot_root`, which the kernel refuses on its first file system. So the root becomes a mount of itself.
pub fn mount_system() -> io::Result<()> {
    for directory in ["/root", "/proc", "/sys", "/dev", "/tmp", "/etc", GUEST_IMAGE, DATA_MOUNT] {
        fs::create_dir_all(directory)?;
    }
    mount_bind("/", "/root")?;
    rustix::process::chdir("/root")?;
    mount_move(".", "/")?;
    rustix::process::chroot(".")?;
    mount("proc", "/proc", "proc", HARMLESS, None)?;
    mount("sysfs", "/sys", "sysfs", HARMLESS, None)?;
    Ok(mount("devtmpfs", "/dev", "devtmpfs", MountFlags::NOSUID, None)?)
}

pub fn load_modules() -> io::Result<()> {
    let Ok(entries) = fs::read_dir(GUEST_MODULES) else { return Ok(()) };
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<_>>()?;
    files.sort();
    for path in files {
        let flags = if path.extension().is_some_and(|last| last == "ko") { 0 } else { COMPRESSED };
        let loaded = rustix::system::finit_module(File::open(&path)?.as_fd(), c"", flags);
        loaded.map_err(|error| {
            io::Error::other(format!("{}: {error}; do kernel and modules in [vm] match?", path.display()))
        })?;
        fs::remove_file(path)?;
    }
    Ok(())
}

/// Returns the disk's device, and its directory in `/sys`.
fn find_disk(serial: &str) -> io::Result<(PathBuf, PathBuf)> {
    let is_it =
        |entry: &fs::DirEntry| fs::read_to_string(entry.path().join("serial")).is_ok_and(|found| found == serial);
    let entry = fs::read_dir("/sys/block")?.flatten().find(is_it);
    let entry = entry
        .ok_or_else(|| io::Error::other(format!("no disk {serial:?}; the kernel needs virtio_mmio and virtio_blk")))?;
    Ok((Path::new("/dev").join(entry.file_name()), entry.path()))
}

pub fn read_boot() -> io::Result<Boot> {
    let boot: Boot = serde_json::from_slice(&fs::read(find_disk(BOOT_DISK)?.0)?)?;
    fs::write("/etc/hosts", &boot.hosts)?;
    fs::write("/etc/resolv.conf", &boot.resolver)?;
    Ok(boot)
}

pub fn mount_disks(config: &InstanceConfig) -> io::Result<()> {
    mount(find_disk(IMAGE_DISK)?.0, GUEST_IMAGE, "ext4", HARMLESS | MountFlags::RDONLY, None)?;
    let (device, facts) = find_disk(DATA_DISK)?;
    // The kernel sends no flush to a disk that claims to have no cache.
    if fs::read_to_string(facts.join("queue/write_cache"))?.trim() != "write back" {
        return Err(io::Error::other("the data disk takes no flushes"));
    }
    if DiskState::of(&File::open(&device)?)? == DiskState::NeedsReplay {
        mount(&device, DATA_MOUNT, "ext4", HARMLESS | MountFlags::RDONLY, None).map_err(|error| {
            io::Error::other(format!("the journal cannot be replayed ({error}); does the pool have room?"))
        })?;
        rustix::mount::unmount(DATA_MOUNT, rustix::mount::UnmountFlags::empty())?;
        return Err(io::Error::other("the data disk had errors; its journal is replayed, and the next boot follows"));
    }
    mount(device, DATA_MOUNT, "ext4", HARMLESS | MountFlags::NOATIME, c"discard,noinit_itable,errors=panic")?;
    let (own, volume) = (Path::new(DATA_MOUNT).join("volume"), volume_of(config));
    atomic_files::ensure_directory(&own, config.owner())?;
    fs::create_dir_all(volume)?;
    mount_bind(&own, volume)?;
    atomic_files::remove_directory(&copies_of(config))?;
    fs::create_dir_all(config.run_dir.parent().unwrap_or(&config.run_dir))
}

/// Grows the data disk's file system. It never shrinks.
pub fn grow_to(size: Bytes) -> io::Result<()> {
    let disk = File::open(find_disk(DATA_DISK)?.0)?;
    let (mut blocks, disk_bytes) = ([0; 4], io::Seek::seek(&mut &disk, io::SeekFrom::End(0))?);
    // The superblock's `s_blocks_count`, in two halves.
    let mut read = |offset| {
        std::os::unix::fs::FileExt::read_exact_at(&disk, &mut blocks, offset).map(|()| u32::from_le_bytes(blocks))
    };
    let present = u64::from(read(1024 + 0x4)?) | u64::from(read(1024 + 0x150)?) << 32;
    let wanted = size.0.min(disk_bytes) / 4096;
    // The file system drops a last group of blocks that is too small, so it may stay a little below the size.
    if wanted > present + 1024 {
        crate::sys::resize_ext4(File::open(DATA_MOUNT)?, wanted)?;
    }
    Ok(())
}
