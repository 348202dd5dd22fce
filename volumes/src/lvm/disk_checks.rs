//! Checks a disk before it becomes part of a pool: whether it is in use, and which signatures it has. Only contents that belong to a single
//! disk and a single host may be wiped. Other disks or hosts may depend on any other contents.

use pgstead_lvm::{ProgramError, Run};
use pgstead_types::Bytes;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Why a disk cannot be used for a new pool.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error("{} cannot be looked at; expected a disk or a partition", path.display())]
    Unreadable {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{} is not a block device; expected a disk or a partition", path.display())]
    NotADevice { path: PathBuf },
    #[error("{} is in use: it is mounted, has mounted partitions, or belongs to LVM, RAID, encryption or swap; it is \
         left alone", path.display())]
    InUse { path: PathBuf },
    #[error("{} holds {}, expected an empty device; if you do not need the contents, --wipe deletes them", path.display(), holds.join(", "))]
    Holds { path: PathBuf, holds: Vec<String> },
    #[error(
        "{} holds {what}, which other disks or other hosts may need; it is left alone, even with --wipe. Release it \
         with its own tools first (vgreduce and pvremove, mdadm, cryptsetup, ...), or, if nothing needs it any \
         more, run `wipefs --all {}`", path.display(), path.display()
    )]
    PartOfMore { path: PathBuf, what: String },
    #[error("{} has partitions ({}); name one of them, or delete them first", path.display(), parts.join(", "))]
    HasPartitions { path: PathBuf, parts: Vec<String> },
}

/// The signatures that may be wiped, as libblkid names them (`wipefs --output TYPE`): local single-disk file systems, swap and partition
/// tables. Any other signature, such as one from a later libblkid, is assumed to span several disks or hosts.
const WIPEABLE_SIGNATURES: [&str; 43] = [
    "ext2",
    "ext3",
    "ext4",
    "ext4dev",
    "xfs",
    "f2fs",
    "jfs",
    "nilfs2",
    "reiserfs",
    "reiser4",
    "minix",
    "ufs",
    "sysv",
    "xenix",
    "bfs",
    "befs",
    "hpfs",
    "hfs",
    "hfsplus",
    "vfat",
    "exfat",
    "ntfs",
    "udf",
    "iso9660",
    "squashfs",
    "squashfs3",
    "cramfs",
    "romfs",
    "erofs",
    "swap",
    "swsuspend",
    "gpt",
    "PMBR",
    "dos",
    "mac",
    "sun",
    "sgi",
    "bsd",
    "atari",
    "aix",
    "solaris",
    "ultrix",
    "unixware",
];

/// Signatures that the `wipefs` of Debian 12 does not know, each with its offset and magic bytes.
const EXTRA_SIGNATURES: [(&str, u64, &[u8]); 2] = [
    ("bcachefs", 4096 + 24, b"\xc6\x85\x73\xf6\x66\xce\x90\xa9\xd9\x6a\x60\xcf\x80\x3d\xf7\xef"),
    ("scoutfs", 65_536 + 4, b"\x8b\x42\x3c\x10"),
];

/// Checks that a disk is unused, and returns its size and signatures. A disk that is not empty is refused unless `wipe` is set.
pub async fn observe_unused(path: &Path, wipe: bool) -> Result<DeviceInfo, DiskError> {
    let size = size(path)?;
    let parts = partitions(path);
    if !parts.is_empty() {
        return Err(DiskError::HasPartitions { path: path.into(), parts });
    }
    // open(2): on a block device, O_EXCL fails while the system uses the device or one of its partitions.
    let exclusive = i32::try_from(rustix::fs::OFlags::EXCL.bits()).expect("it is a flag of open(2)");
    match OpenOptions::new().read(true).write(true).custom_flags(exclusive).open(path) {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
            return Err(DiskError::InUse { path: path.into() });
        }
        Err(source) => return Err(DiskError::Unreadable { path: path.into(), source }),
    }
    let run = Run::new("wipefs").args(["--no-act", "--parsable", "--noheadings", "--output", "TYPE"]);
    let said = run.arg(path.to_string_lossy()).output().await?.stdout;
    let unreadable = |source| DiskError::Unreadable { path: path.into(), source };
    let holds = contents(&said, &File::open(path).map_err(unreadable)?, size).map_err(unreadable)?;
    if let Some(what) = holds.iter().find(|what| may_be_shared(what)) {
        return Err(DiskError::PartOfMore { path: path.into(), what: what.clone() });
    }
    if !holds.is_empty() && !wipe {
        return Err(DiskError::Holds { path: path.into(), holds });
    }
    Ok(DeviceInfo { path: path.into(), size, holds, number: number(path)? })
}

pub fn size(path: &Path) -> Result<Bytes, DiskError> {
    let unreadable = |source| DiskError::Unreadable { path: path.into(), source };
    if !fs::metadata(path).map_err(unreadable)?.file_type().is_block_device() {
        return Err(DiskError::NotADevice { path: path.into() });
    }
    let mut file = File::open(path).map_err(unreadable)?;
    file.seek(SeekFrom::End(0)).map(Bytes).map_err(unreadable)
}

pub fn number(path: &Path) -> Result<u64, DiskError> {
    let found = fs::metadata(path).map_err(|source| DiskError::Unreadable { path: path.into(), source })?;
    Ok(found.rdev())
}

/// The names of a disk's partitions, mounted or not.
fn partitions(path: &Path) -> Vec<String> {
    let Some(name) = path.file_name() else { return Vec::new() };
    let entries = fs::read_dir(Path::new("/sys/class/block").join(name)).into_iter().flatten().flatten();
    let parts = entries.filter(|entry| entry.path().join("partition").exists());
    parts.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

const UNKNOWN: &str = "data of an unknown kind";

fn may_be_shared(signature: &str) -> bool {
    signature != UNKNOWN && !WIPEABLE_SIGNATURES.contains(&signature)
}

/// Lists the contents of a disk. `signatures` is the output of `wipefs`, with one signature per line.
fn contents(signatures: &str, disk: &File, size: Bytes) -> io::Result<Vec<String>> {
    let mut holds: Vec<String> =
        signatures.lines().map(str::trim).filter(|line| !line.is_empty()).map(String::from).collect();
    holds.dedup();
    for (name, at, magic) in EXTRA_SIGNATURES {
        if !holds.iter().any(|signature_found| signature_found.starts_with(name))
            && read_some(disk, at, magic.len() as u64)? == magic
        {
            holds.push(name.to_string());
        }
    }
    if holds.is_empty() && has_bytes(disk, size)? {
        holds.push(UNKNOWN.to_string());
    }
    Ok(holds)
}

/// Returns whether the first or last MiB of a disk has a non-zero byte. This detects most data that has no known signature.
fn has_bytes(disk: &File, size: Bytes) -> io::Result<bool> {
    const SCAN_BYTES: u64 = 1 << 20;
    for from in [0, size.0.saturating_sub(SCAN_BYTES)] {
        if read_some(disk, from, SCAN_BYTES)?.iter().any(|byte| *byte != 0) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn read_some(mut disk: &File, from: u64, most: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    disk.seek(SeekFrom::Start(from))?;
    disk.take(most).read_to_end(&mut bytes)?;
    Ok(bytes)
}
/// The smallest device for a pool. A smaller device cannot hold even one volume.
pub(super) const DEVICE_MIN: Bytes = Bytes(1 << 30);

/// A block device as it was when the pool was planned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeviceInfo {
    pub path: PathBuf,
    pub size: Bytes,
    /// The signatures on the device, such as `ext4` or `gpt`. The list is empty for an empty device.
    pub holds: Vec<String>,
    /// The kernel's device number, which detects that the path has come to mean another disk.
    pub number: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;

    #[test]
    fn a_disk_that_other_disks_or_hosts_may_need_is_never_wiped() {
        let many_disks =
            ["LVM2_member", "linux_raid_member", "zfs_member", "btrfs", "bcachefs", "vdo", "stratis", "apfs"];
        let many_hosts =
            ["oracleasm", "ocfs", "ocfs2", "gfs", "gfs2", "VMFS", "VMFS_volume_member", "scoutfs_meta", "vxfs"];
        // A disk must not be wiped either if it is another file system's external journal, is encrypted or verified, or has an unknown
        // signature.
        let others = ["jbd", "xfs_external_log", "crypto_LUKS", "BitLocker", "DM_verity_hash", "a later one"];
        for signature in many_disks.into_iter().chain(many_hosts).chain(others) {
            assert!(may_be_shared(signature), "{signature}");
        }
        for signature in ["ext4", "xfs", "swap", "gpt", "PMBR", "dos", "vfat", UNKNOWN] {
            assert!(!may_be_shared(signature), "{signature}");
        }
    }

    #[test]
    fn the_contents_include_signatures_that_wipefs_does_not_know() {
        let disk = tempfile::tempfile().unwrap();
        let size = Bytes(4 << 20);
        disk.set_len(size.0).unwrap();
        let of = |signatures: &str| contents(signatures, &disk, size).unwrap();
        assert!(of("").is_empty());
        assert_eq!(of("gpt\ngpt\nPMBR\n"), ["gpt", "PMBR"]);
        disk.write_at(b"x", size.0 - 1).unwrap();
        assert_eq!(of("\n"), [UNKNOWN]);
        let (name, at, magic) = EXTRA_SIGNATURES[0];
        disk.write_at(magic, at).unwrap();
        assert_eq!(of(""), [name]);
        assert_eq!(of("bcachefs\n"), [name], "once where it is known");
    }
}
