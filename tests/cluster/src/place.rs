//! Reserves a directory and a block of ports (a `Place`) for one testbed. The owner holds a lock on a file, and the kernel releases that
//! lock when the owner dies. The lock file names the directory, so the next owner can clean up after a killed test.
//! The last owner removes the lock file.

use crate::command::run_blocking;
use crate::processes::{signal_all_below, wait_until_gone};
use rustix::fs::{FlockOperation, OFlags, flock};
use rustix::process::{Signal, geteuid};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The environment variable that overrides the parent directory of all testbeds. `scripts/test.sh` uses it to keep them in memory.
const FOLDERS_IN: &str = "PGSTEAD_NODES_IN";
/// The directory of the lock files. All runs on a machine share the ports, so it does not depend on `TMPDIR`.
const LOCKS_IN: &str = "/tmp";
/// Each testbed reserves a block of ports, and the first block starts at this port. All blocks lie below the kernel's ephemeral ports.
const FIRST_PORT: u16 = 20_000;
/// The number of ports that a testbed reserves: one for the daemons, and the rest for clusters, which need three each.
const BLOCK_PORTS: u16 = 40;
const BLOCKS: u16 = 250;
/// Deadline for killed processes to exit. A process that waits for disk I/O exits only when that I/O completes.
pub(crate) const END_TIME: Duration = Duration::from_secs(60);
/// How long Postgres may take to exit after SIGQUIT before it gets SIGKILL.
const QUIT_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub enum PlaceError {
    #[error("no block of {BLOCK_PORTS} free ports was found between {FIRST_PORT} and 30000; what listens there?")]
    NoPorts,
    #[error("{} processes in {folder} cannot be ended: {left}", .left.matches(',').count() + 1)]
    LeftOver { folder: PathBuf, left: String },
    #[error("{path} cannot be used")]
    Io { path: PathBuf, source: io::Error },
}

/// A reserved directory and block of ports. Dropping it unmounts and removes the directory, so the owner must stop its processes first.
pub struct Place {
    pub folder: PathBuf,
    pub node_port: u16,
    /// The first and the last port that clusters may use.
    pub cluster_ports: (u16, u16),
    lock: Lock,
    keep: bool,
}

/// Returns the loopback address on which node `n` listens.
pub fn address(n: usize) -> String {
    format!("127.0.{n}.1")
}

impl Place {
    /// Reserves a new directory and a block of ports that are free on the addresses of `nodes` nodes.
    pub fn fresh(nodes: usize) -> Result<Self, PlaceError> {
        let root = std::env::temp_dir();
        // Keep the testbed's path short: the guards' Unix sockets are below it, and a socket path has a short maximum length.
        let root = if root.as_os_str().len() > 30 { PathBuf::from("/tmp") } else { root };
        let folders = std::env::var_os(FOLDERS_IN).map_or(root, PathBuf::from);
        let blocks = || (0..BLOCKS).map(|block| FIRST_PORT + block * BLOCK_PORTS);
        blocks().map(lock_path).filter(|path| path.exists()).for_each(|path| sweep(&path));
        for first in blocks() {
            let Some(mut lock) = Lock::take(&lock_path(first))? else { continue };
            let ports = (first + 1, first + BLOCK_PORTS - 1);
            // Skip a block of ports if the processes or files of the test that last used it cannot be removed.
            if lock.clean_up().is_err() || !are_free(nodes, first, ports) {
                continue;
            }
            let io = |source| PlaceError::Io { path: folders.clone(), source };
            let folder = tempfile::Builder::new().prefix("pgs").tempdir_in(&folders).map_err(io)?.keep();
            let keep = std::env::var_os("PGSTEAD_KEEP").is_some();
            return Self { folder, node_port: first, cluster_ports: ports, lock, keep }.open();
        }
        Err(PlaceError::NoPorts)
    }

    /// Writes the directory's path into the lock file, and lets the Postgres user traverse the directory.
    fn open(mut self) -> Result<Self, PlaceError> {
        let text = if self.keep { String::new() } else { self.folder.display().to_string() };
        let io = |source| PlaceError::Io { path: self.folder.clone(), source };
        self.lock.file.rewind().and_then(|()| self.lock.file.write_all(text.as_bytes())).map_err(io)?;
        fs::set_permissions(&self.folder, fs::Permissions::from_mode(0o755)).map_err(io)?;
        Ok(self)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if self.keep {
            eprintln!("kept as PGSTEAD_KEEP asks: {}", self.folder.display());
        } else if unmount_below(&self.folder).and_then(|()| fs::remove_dir_all(&self.folder)).is_ok() {
            let _ = self.lock.file.set_len(0);
        }
    }
}

fn lock_path(first_port: u16) -> PathBuf {
    Path::new(LOCKS_IN).join(format!("pgstead-tests-{}-{first_port}.lock", geteuid().as_raw()))
}

/// Removes the processes and files of a test that died while it held this lock file. A failed cleanup is only printed, so that it fails no
/// later test.
fn sweep(path: &Path) {
    if let Err(error) = Lock::take(path).and_then(|lock| lock.map_or(Ok(()), |mut lock| lock.clean_up())) {
        eprintln!("not cleaned up: {error}");
    }
}

/// A locked file. Dropping it removes the file, unless it still names a directory to clean up.
struct Lock {
    file: File,
    path: PathBuf,
}

impl Lock {
    /// Returns `None` if another process holds the lock, or if another user owns the file.
    fn take(path: &Path) -> Result<Option<Self>, PlaceError> {
        let io = |source| PlaceError::Io { path: path.to_path_buf(), source };
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).mode(0o600).custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
        let file = options.open(path).map_err(io)?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Ok(None),
            Err(error) => return Err(io(error.into())),
        }
        // The previous owner may have removed the file after it was opened here. A lock on it would then exclude no other test.
        let found = file.metadata().map_err(io)?;
        let is_valid = found.nlink() == 1 && found.uid() == geteuid().as_raw();
        Ok(is_valid.then(|| Self { file, path: path.to_path_buf() }))
    }

    /// Kills the processes in the directory that the file names, and removes that directory. Their owner is dead, or it would hold the lock.
    fn clean_up(&mut self) -> Result<(), PlaceError> {
        let io = |source| PlaceError::Io { path: self.path.clone(), source };
        let mut folder = String::new();
        self.file.read_to_string(&mut folder).map_err(io)?;
        let folder = PathBuf::from(folder.trim());
        if folder.as_os_str().is_empty() {
            return Ok(());
        }
        clear(&folder)?;
        unmount_below(&folder).map_err(io)?;
        match fs::remove_dir_all(&folder) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(PlaceError::Io { path: folder, source: error })
            }
            _ => self.file.set_len(0).map_err(io),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if self.file.metadata().is_ok_and(|found| found.len() == 0) {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Unmounts everything below the directory, innermost first. A lazy unmount is safe, because no process is left there.
fn unmount_below(folder: &Path) -> io::Result<()> {
    // The fifth field of a line is the mount point: `36 35 98:0 /root /where/it/is rw,noatime - tmpfs name rw`.
    let mounts = fs::read_to_string("/proc/self/mountinfo")?;
    let places = mounts.lines().filter_map(|line| line.split(' ').nth(4)).map(Path::new);
    let below: Vec<&Path> = places.filter(|place| place.starts_with(folder)).collect();
    for place in below.into_iter().rev() {
        // Ignore a failed unmount: the later removal of the testbed's directory then fails too, and reports the problem.
        let _ = run_blocking(Path::new("umount"), &["--lazy", &place.display().to_string()]);
    }
    Ok(())
}

/// Kills every process that belongs to the directory. All get SIGSTOP first, so that no process can start another meanwhile.
pub fn end_all_below(folder: &Path) -> Result<Vec<crate::Process>, PlaceError> {
    let all = signal_all_below(folder, Signal::STOP);
    for process in &all {
        process.signal(Signal::KILL);
    }
    let mut left = wait_until_gone(&all, END_TIME);
    left.extend(crate::below_folder(folder));
    if left.is_empty() {
        return Ok(all);
    }
    let left = left.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    Err(PlaceError::LeftOver { folder: folder.to_path_buf(), left })
}

/// Stops all processes of a testbed's directory for good. Postgres gets SIGQUIT first: after SIGKILL its shared memory would stay until the
/// next start in that data directory, which never comes.
pub fn clear(folder: &Path) -> Result<(), PlaceError> {
    let (servers, others): (Vec<_>, Vec<_>) =
        signal_all_below(folder, Signal::STOP).into_iter().partition(|process| process.program == "postgres");
    for process in &others {
        process.signal(Signal::KILL);
    }
    for signal in [Signal::QUIT, Signal::CONT] {
        for process in &servers {
            process.signal(signal);
        }
    }
    wait_until_gone(&servers, QUIT_TIME);
    end_all_below(folder).map(drop)
}

/// Whether the ports can be bound on the addresses of all nodes.
fn are_free(nodes: usize, node_port: u16, cluster_ports: (u16, u16)) -> bool {
    let ports = || std::iter::once(node_port).chain(cluster_ports.0..=cluster_ports.1);
    (1..=nodes).all(|n| ports().all(|port| TcpListener::bind((address(n), port)).is_ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Mounts a file system with a file in it below the directory. Only root can do that.
    fn mount_disk_if_root(folder: &Path) {
        if geteuid().is_root() {
            let disk = folder.join("disk");
            fs::create_dir(&disk).unwrap();
            let args = ["-t", "tmpfs", "-o", "size=1m", "pgstead-test", &disk.display().to_string()];
            run_blocking(Path::new("mount"), &args).unwrap().output().unwrap();
            fs::write(disk.join("old"), "").unwrap();
        }
    }

    #[test]
    fn a_dropped_place_unmounts_what_its_test_has_mounted() {
        let place = Place::fresh(1).unwrap();
        let folder = place.folder.clone();
        mount_disk_if_root(&folder);
        drop(place);
        assert!(!folder.exists());
    }

    #[test]
    fn two_places_share_nothing() {
        let (one, two) = (Place::fresh(3).unwrap(), Place::fresh(3).unwrap());
        assert_ne!((&one.folder, one.node_port), (&two.folder, two.node_port));
        let folder = one.folder.clone();
        drop(one);
        assert!(!folder.exists());
    }

    #[test]
    fn a_taken_port_is_noticed_and_a_lock_is_had_once() {
        let somewhere = Place::fresh(1).unwrap();
        let (port, path) = (somewhere.node_port, somewhere.folder.join("lock"));
        let _taken = TcpListener::bind(("127.0.1.1", port + 2)).unwrap();
        assert!(are_free(1, port, (port + 1, port + 1)) && !are_free(1, port, (port + 1, port + 3)));
        let held = Lock::take(&path).unwrap().unwrap();
        assert!(Lock::take(&path).unwrap().is_none() && path.exists());
        drop(held);
        assert!(!path.exists());
    }

    #[test]
    fn what_a_killed_owner_has_left_goes() {
        let somewhere = Place::fresh(1).unwrap();
        let folder = somewhere.folder.join("killed");
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("old"), "").unwrap();
        mount_disk_if_root(&folder);
        fs::write(folder.with_extension("lock"), folder.display().to_string()).unwrap();
        sweep(&folder.with_extension("lock"));
        assert!(!folder.exists() && !folder.with_extension("lock").exists());
    }
}
