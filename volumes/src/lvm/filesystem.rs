//! Creates, checks, grows, mounts and unmounts ext4 and xfs file systems. Only the kernel's mount table says what is mounted.

use crate::driver::VolumeError;
use pgstead_lvm::Run;
use pgstead_lvm::program;
use pgstead_types::Bytes;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use std::ffi::CString;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

/// The first bytes of a device that contain the superblock, for both ext4 and xfs.
const SUPERBLOCK_END: usize = 2048;
const EXT4_AT: usize = 1024;
const EXT4_MAGIC: [u8; 2] = [0x53, 0xef];
/// The flag for 64-bit block numbers in ext4's `s_feature_incompat`.
const EXT4_64BIT: u32 = 0x80;
/// The offset of that field in the superblock, and its bit for a journal that is not replayed yet.
const EXT4_RECOVER: (usize, u8) = (0x60, 0x4);
/// The offset of `s_state`, and its bit for errors.
const EXT4_ERRORS: (usize, u8) = (0x3a, 0x2);

/// The time limit for `e2fsck` and `xfs_repair`, which read much of a large file system after a crash.
const CHECK_DEADLINE: Duration = Duration::from_secs(3600);
/// How much of the output of `xfs_repair` is kept. Its beginning shows the kind of damage.
const SAID_CHARS_MAX: usize = 600;
const MAKE_DEADLINE: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FileSystemKind {
    #[default]
    Ext4,
    Xfs,
}

impl FileSystemKind {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
        }
    }
    /// The smallest volume with this file system. mkfs.xfs(8) needs 300 MB. Postgres needs about 40 MiB for its files, and as much for WAL.
    pub const fn least(self) -> Bytes {
        match self {
            Self::Ext4 => Bytes(128 << 20),
            Self::Xfs => Bytes(304 << 20),
        }
    }
    /// The programs that the driver needs for this file system.
    pub const fn programs(self) -> &'static [&'static str] {
        match self {
            Self::Ext4 => &["mkfs.ext4", "e2fsck", "resize2fs"],
            Self::Xfs => &["mkfs.xfs", "xfs_repair", "xfs_logprint", "xfs_growfs"],
        }
    }
    fn options(self) -> &'static str {
        match self {
            // `errors=remount-ro` stops all writes after an error, so Postgres stops and another member takes over.
            // `discard` returns deleted blocks to the thin pool, and `noinit_itable` keeps unused inode tables from taking space.
            Self::Ext4 => "errors=remount-ro,discard,noinit_itable",
            // `nouuid`: a fork has the same UUID as its origin, and both may be mounted.
            Self::Xfs => "nouuid,discard",
        }
    }
}
impl FromStr for FileSystemKind {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "ext4" => Ok(Self::Ext4),
            "xfs" => Ok(Self::Xfs),
            other => Err(format!("{other:?} is not a supported file system for volumes; expected ext4 or xfs")),
        }
    }
}

/// Creates a file system on a device, and destroys the device's contents.
pub async fn make(kind: FileSystemKind, device: &Path) -> Result<(), VolumeError> {
    let run = match kind {
        // Inode tables and the journal are initialised lazily, so that a new file system takes little space in the thin pool.
        FileSystemKind::Ext4 => {
            Run::new("mkfs.ext4").args(["-q", "-F", "-m", "0", "-E", "lazy_itable_init=1,lazy_journal_init=1"])
        }
        FileSystemKind::Xfs => Run::new("mkfs.xfs").args(["-q", "-f"]),
    };
    let run = run.arg(device.to_string_lossy()).deadline(MAKE_DEADLINE);
    let failed = |source| VolumeError::FileSystem { doing: "make a file system on", path: device.into(), source };
    run.output().await.map(drop).map_err(failed)
}

/// Whether a file system check is forced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Check {
    /// Skips the check if the file system was unmounted cleanly.
    IfDirty,
    /// Checks the whole file system, even if it is marked clean.
    Whole,
}

/// Checks an unmounted file system, and makes only repairs that cannot lose data.
pub async fn check(kind: FileSystemKind, device: &Path, check: Check) -> Result<(), VolumeError> {
    match (kind, check) {
        (FileSystemKind::Ext4, _) => check_ext4(device, check).await,
        // Skip the check before mounting xfs. It cannot be checked until its log is replayed, which happens at mount time.
        (FileSystemKind::Xfs, Check::IfDirty) => Ok(()),
        (FileSystemKind::Xfs, Check::Whole) => check_xfs(device).await,
    }
}

async fn check_ext4(device: &Path, check: Check) -> Result<(), VolumeError> {
    // The exit code of e2fsck(8) is a bit mask. 1 and 2: errors were corrected. 4: errors remain. 8 and above: the check failed to run.
    let whole = (check == Check::Whole).then_some("-f");
    let run = Run::new("e2fsck")
        .arg("-p")
        .args(whole)
        .arg(device.to_string_lossy())
        .allow_exit_codes(1..8)
        .deadline(CHECK_DEADLINE);
    let failed = |source| VolumeError::FileSystem { doing: "check the file system on", path: device.into(), source };
    let output = run.output().await.map_err(failed)?;
    if output.code & 4 == 0 {
        return Ok(());
    }
    let said = format!("{} {}", output.stdout.trim(), output.stderr.trim());
    Err(VolumeError::Damaged { device: device.into(), said: said.split_whitespace().collect::<Vec<_>>().join(" ") })
}

/// Checks an xfs file system without repairing it, because the repairs of `xfs_repair` are guesses.
async fn check_xfs(device: &Path) -> Result<(), VolumeError> {
    // With -n, xfs_repair(8) changes nothing, and exits with 1 if it finds damage.
    let run =
        Run::new("xfs_repair").arg("-n").arg(device.to_string_lossy()).allow_exit_codes([1]).deadline(CHECK_DEADLINE);
    let failed = |source| VolumeError::FileSystem { doing: "check the file system on", path: device.into(), source };
    let output = run.output().await.map_err(failed)?;
    if output.code == 0 {
        return Ok(());
    }
    Err(VolumeError::Damaged { device: device.into(), said: found_by_xfs(&[output.stderr, output.stdout].concat()) })
}

/// Joins the findings of `xfs_repair` into one line, without its progress messages.
fn found_by_xfs(said: &str) -> String {
    let step =
        |line: &str| line.is_empty() || ["Phase ", "- ", "No modify flag set"].iter().any(|own| line.starts_with(own));
    let found: Vec<&str> = said.lines().map(str::trim).filter(|line| !step(line)).collect();
    found.join("; ").chars().take(SAID_CHARS_MAX).collect()
}

/// Grows a mounted file system to fill its device. Changes nothing if it already fills the device.
pub async fn grow(kind: FileSystemKind, device: &Path, target: &Path) -> Result<(), VolumeError> {
    let run = match kind {
        FileSystemKind::Ext4 => Run::new("resize2fs").arg(device.to_string_lossy()),
        FileSystemKind::Xfs => Run::new("xfs_growfs").arg(target.to_string_lossy()),
    };
    let failed = |source| VolumeError::FileSystem { doing: "enlarge the file system on", path: device.into(), source };
    run.never_kill().deadline(MAKE_DEADLINE).output().await.map(drop).map_err(failed)
}

/// Returns the size of a block device.
pub fn device_size(device: &Path) -> Result<Bytes, VolumeError> {
    let seek = |device| File::open(device)?.seek(SeekFrom::End(0));
    seek(device).map(Bytes).map_err(VolumeError::io("find the size of", device))
}

/// Returns whether a file system fills its device, except for a remainder of less than one block.
pub fn fills(kind: FileSystemKind, device: &Path) -> Result<bool, VolumeError> {
    let superblock = read_superblock(device).map_err(VolumeError::io("read the file system on", device))?;
    let unreadable = || VolumeError::Unreadable {
        path: device.into(),
        why: format!("it does not begin with the superblock of {}", kind.as_str()),
    };
    let (blocks, block) = blocks(kind, &superblock).ok_or_else(unreadable)?;
    Ok(device_size(device)?.0 < blocks.saturating_add(1).saturating_mul(block))
}

fn read_superblock(device: &Path) -> io::Result<[u8; SUPERBLOCK_END]> {
    let mut superblock = [0; SUPERBLOCK_END];
    File::open(device)?.read_exact(&mut superblock)?;
    Ok(superblock)
}

/// Lets the kernel replay an ext4 journal, because it keeps the journal if a write fails. `e2fsck` would discard the journal then.
/// The mount is read-only, so one that a crash leaves behind counts as stopped, and is checked. Returns whether errors are recorded.
pub fn replay_ext4(device: &Path, target: &Path) -> Result<bool, VolumeError> {
    use rustix::io::Errno;
    let has = |(offset, bit): (usize, u8)| {
        let superblock = read_superblock(device).map_err(VolumeError::io("check the file system on", device))?;
        Ok(blocks(FileSystemKind::Ext4, &superblock).is_some() && superblock[EXT4_AT + offset] & bit != 0)
    };
    if has(EXT4_RECOVER)? {
        let flags = MountFlags::RDONLY | MountFlags::NODEV | MountFlags::NOSUID;
        mount(device, target, "ext4", flags, None).map_err(|errno| match errno {
            Errno::UCLEAN | Errno::BADMSG => VolumeError::Damaged {
                device: device.into(),
                said: format!("its mount fails with {errno} (see `dmesg`)"),
            },
            _ => VolumeError::NotReplayed { device: device.into(), source: errno.into() },
        })?;
        unmount_from(target)?;
    }
    has(EXT4_ERRORS)
}

/// Reads the block count and block size from a superblock. The ext4 superblock starts at byte 1024 and is little-endian (see the kernel's
/// ext4 documentation). The xfs superblock `xfs_sb` starts at byte 0 and is big-endian.
fn blocks(kind: FileSystemKind, device: &[u8]) -> Option<(u64, u64)> {
    let four = |at: usize| device.get(at..at + 4)?.try_into().ok();
    match kind {
        FileSystemKind::Ext4 => {
            let number = |at: usize| four(EXT4_AT + at).map(u32::from_le_bytes);
            if device.get(EXT4_AT + 0x38..EXT4_AT + 0x3a)? != EXT4_MAGIC {
                return None;
            }
            let wide = number(0x60)? & EXT4_64BIT != 0;
            let high = if wide { u64::from(number(0x150)?) } else { 0 };
            let block = 1024_u64.checked_shl(number(0x18)?)?;
            Some(((high << 32) | u64::from(number(0x4)?), block))
        }
        FileSystemKind::Xfs => {
            if device.get(..4)? != b"XFSB" {
                return None;
            }
            let block = four(4).map(u32::from_be_bytes)?;
            let blocks = device.get(8..16)?.try_into().ok().map(u64::from_be_bytes)?;
            Some((blocks, u64::from(block)))
        }
    }
}

/// One entry of the kernel's mount table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mounted {
    pub device_number: (u32, u32),
    pub at: PathBuf,
    pub read_only: bool,
    /// The mount source as the kernel reports it, usually a device path.
    pub source: String,
}

/// Lists the mounts that this process sees. If a mount point has several entries, the last entry is the visible mount.
pub fn mounts() -> Result<Vec<Mounted>, VolumeError> {
    let path = Path::new("/proc/self/mountinfo");
    let text = fs::read_to_string(path).map_err(VolumeError::io("read", path))?;
    Ok(text.lines().filter_map(parse_mount).collect())
}

/// Parses a line of proc_pid_mountinfo(5): `36 35 98:0 /mnt1 /mnt2 rw,noatime master:1 - ext3 /dev/root rw,errors=continue`.
fn parse_mount(line: &str) -> Option<Mounted> {
    let (before, after) = line.split_once(" - ")?;
    let mut fields = before.split(' ').skip(2);
    let (major, minor) = fields.next()?.split_once(':')?;
    let at = unescape(fields.nth(1)?);
    let own = fields.next()?;
    let mut of_system = after.split(' ').skip(1);
    let source = unescape(of_system.next()?);
    let options = of_system.next().unwrap_or_default();
    let read_only = [own, options].iter().any(|options| options.split(',').any(|option| option == "ro"));
    Some(Mounted { device_number: (major.parse().ok()?, minor.parse().ok()?), at: at.into(), read_only, source })
}

/// Decodes the octal escapes, such as `\040` for a space, in a field of mountinfo.
fn unescape(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        let code = rest.get(at + 1..at + 4).and_then(|digits| u8::from_str_radix(digits, 8).ok());
        match code {
            Some(code) => {
                out.push(char::from(code));
                rest = &rest[at + 4..];
            }
            None => {
                out.push('\\');
                rest = &rest[at + 1..];
            }
        }
    }
    out.push_str(rest);
    out
}

/// Returns whether a mounted file system has shut down after an error. The mount table does not always show it as read-only then.
/// The test removes an extended attribute that does not exist. That changes nothing, but a file system that has shut down refuses it.
pub fn has_stopped(target: &Path) -> Result<bool, VolumeError> {
    use rustix::io::Errno;
    match rustix::fs::removexattr(target, "trusted.pgstead-none") {
        Ok(()) | Err(Errno::NODATA) => Ok(false),
        Err(Errno::IO | Errno::ROFS) => Ok(true),
        Err(errno) => Err(VolumeError::io("look at", target)(errno.into())),
    }
}

/// Mounts a volume. The call blocks while the file system replays its journal.
pub fn mount_at(kind: FileSystemKind, device: &Path, path: &Path) -> Result<(), VolumeError> {
    let flags = MountFlags::NOATIME | MountFlags::NODEV | MountFlags::NOSUID;
    let options = CString::new(kind.options()).expect("our own options have no NUL");
    mount(device, path, kind.as_str(), flags, options.as_c_str())
        .map_err(|errno| VolumeError::io("mount a volume at", path)(errno.into()))
}

/// Unmounts `path`, and returns whether anything was mounted there.
pub fn unmount_from(path: &Path) -> Result<bool, VolumeError> {
    match unmount(path, UnmountFlags::empty()) {
        Ok(()) => Ok(true),
        // These errors of `umount` mean that nothing is mounted at the path or that the path does not exist, so there is nothing to do.
        Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOENT) => Ok(false),
        Err(errno) => Err(VolumeError::io("unmount", path)(errno.into())),
    }
}

/// Returns the programs for this file system that are not installed on this host.
pub fn missing_programs(kind: FileSystemKind) -> Vec<&'static str> {
    kind.programs().iter().copied().filter(|name| program::find(name).is_none()).collect()
}

/// Removes an unused mount point. A directory that contains files is kept, because the files are not pgstead's.
pub fn remove_mount_point(path: &Path) -> Result<(), VolumeError> {
    match fs::remove_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {
            tracing::warn!(path = %path.display(), "there are files where a volume was mounted; they are kept");
            Ok(())
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(VolumeError::io("remove", path)(error)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_are_read_with_their_blanks() {
        let line = r"71 28 253:4 / /srv/pg\040data rw,nosuid,nodev,noatime shared:34 - ext4 /dev/mapper/g-vol--1 rw,errors=remount-ro";
        let mounted = parse_mount(line).unwrap();
        assert_eq!(mounted.at, Path::new("/srv/pg data"));
        assert_eq!((mounted.device_number, mounted.read_only), ((253, 4), false));
        assert_eq!(mounted.source, "/dev/mapper/g-vol--1");
        assert!(parse_mount(&line.replace("- ext4 /dev/mapper/g-vol--1 rw", "- ext4 /dev/x ro")).unwrap().read_only);
        assert!(parse_mount(&line.replace("/srv/pg\\040data rw", "/x ro")).unwrap().read_only);
        assert_eq!(parse_mount("nonsense"), None);
        assert!(!mounts().unwrap().is_empty(), "this system has mounts");
    }

    #[test]
    fn the_findings_of_xfs_repair_are_kept_without_its_progress() {
        let said = "Phase 1 - find and verify superblock...\n        - scan filesystem freespace\nbad magic number\n\
            bad on-disk superblock 1 - bad magic number\nNo modify flag set, skipping phase 5\n";
        assert_eq!(found_by_xfs(said), "bad magic number; bad on-disk superblock 1 - bad magic number");
        assert!(found_by_xfs(&"bad\n".repeat(10_000)).len() <= SAID_CHARS_MAX);
    }

    #[test]
    fn a_file_systems_size_is_read_from_its_beginning() {
        let mut ext4 = vec![0; SUPERBLOCK_END];
        let mut put = |at: usize, bytes: &[u8]| ext4[EXT4_AT + at..EXT4_AT + at + bytes.len()].copy_from_slice(bytes);
        put(0x38, &EXT4_MAGIC);
        put(0x18, &2_u32.to_le_bytes());
        put(0x4, &1000_u32.to_le_bytes());
        put(0x150, &1_u32.to_le_bytes());
        assert_eq!(blocks(FileSystemKind::Ext4, &ext4), Some((1000, 4096)), "only a wide one has the upper half");
        ext4[EXT4_AT + 0x60..EXT4_AT + 0x64].copy_from_slice(&EXT4_64BIT.to_le_bytes());
        assert_eq!(blocks(FileSystemKind::Ext4, &ext4), Some(((1 << 32) + 1000, 4096)));
        assert_eq!(blocks(FileSystemKind::Xfs, &ext4), None);
        let xfs = [&b"XFSB"[..], &4096_u32.to_be_bytes(), &5000_u64.to_be_bytes()].concat();
        assert_eq!(blocks(FileSystemKind::Xfs, &xfs), Some((5000, 4096)));
        assert_eq!((blocks(FileSystemKind::Ext4, &xfs), blocks(FileSystemKind::Xfs, &[])), (None, None));
        ext4[EXT4_AT + 0x18] = 200;
        assert_eq!(blocks(FileSystemKind::Ext4, &ext4), None, "a damaged one is no reason to panic");
    }

    #[test]
    fn a_file_system_smaller_than_its_device_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("device");
        let mut xfs = vec![0; SUPERBLOCK_END];
        xfs[..16].copy_from_slice(&[&b"XFSB"[..], &4096_u32.to_be_bytes(), &2_u64.to_be_bytes()].concat());
        fs::write(&path, &xfs).unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        for (size, fills_it) in [(8192, true), (12287, true), (12288, false)] {
            file.set_len(size).unwrap();
            assert_eq!(fills(FileSystemKind::Xfs, &path).unwrap(), fills_it, "{size}");
        }
        assert!(
            fills(FileSystemKind::Ext4, &path).is_err() && fills(FileSystemKind::Xfs, Path::new("/nowhere")).is_err()
        );
    }
}
