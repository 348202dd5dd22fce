//! Copies directory trees, with reflinks if the file system supports them. A copy reports its progress, and stops when its future is
//! dropped.

use crate::atomic_files;
use crate::instance::InstanceError;
use pgstead_nofollow::{self as fs, File, Metadata, statvfs};
use pgstead_types::Bytes;
use rustix::fs::StatVfs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

/// A copy checks the free space each time it has written this many bytes.
const SPACE_CHECK_BYTES: u64 = 64 << 20;
/// Files of at least this size are fsynced one by one, so that other writers on the disk wait for at most one file.
const SYNC_BYTES: u64 = 1 << 20;
/// A copy must leave this percentage of the file system free, but at most `FREE_BYTES_MAX`, because Postgres keeps writing meanwhile.
const FREE_PERCENT: u64 = 10;
const FREE_BYTES_MAX: u64 = 4 << 30;

/// Sets the copy's stop flag when the caller's future is dropped.
struct StopWhenDropped(Arc<AtomicBool>);

impl Drop for StopWhenDropped {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs a copy on a blocking thread and reports its progress. Dropping the future stops the copy.
pub async fn with_progress<T: Send + 'static>(
    work: impl FnOnce(&AtomicBool, &AtomicU8) -> io::Result<T> + Send + 'static,
    progress: CloneProgress<'_>,
) -> io::Result<T> {
    let stop = StopWhenDropped(Arc::default());
    let percent = Arc::new(AtomicU8::new(0));
    let (stopped, done) = (stop.0.clone(), percent.clone());
    let mut copying = tokio::task::spawn_blocking(move || work(&stopped, &done));
    let mut look = tokio::time::interval(Duration::from_millis(500));
    let made = loop {
        tokio::select! {
            made = &mut copying => break made,
            _ = look.tick() => progress(percent.load(Ordering::Relaxed)),
        }
    };
    drop(stop);
    made.map_err(io::Error::other).and_then(|made| made)
}

/// The reason for not copying a directory: the copy would leave too little free space. The sizes are in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NoRoom {
    pub needed: u64,
    pub free: u64,
}

/// Selects the files that are left out when a directory is copied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exclude {
    /// The copy of the directory leaves out no file.
    Nothing,
    /// Leaves out the files that the Postgres manual excludes from a low-level base backup. It also leaves out the WAL and the control
    /// file, which the caller copies last. Files may disappear during the copy.
    RuntimeFiles,
}

/// Directories that are copied empty, because another Postgres cannot use their content or the caller copies it separately.
const EMPTY: &[&str] =
    &["pg_wal", "pg_replslot", "pg_dynshmem", "pg_notify", "pg_serial", "pg_snapshots", "pg_stat_tmp", "pg_subtrans"];
const LEFT_OUT: &[&str] =
    &["postmaster.pid", "postmaster.opts", "backup_label", "tablespace_map", "standby.signal", "global/pg_control"];

impl Exclude {
    fn excludes(self, within: &Path) -> bool {
        let Exclude::RuntimeFiles = self else { return false };
        let name = within.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let temporary = name.starts_with("pgsql_tmp") || name.starts_with("pg_internal.init");
        let in_emptied = within.parent().and_then(Path::to_str).is_some_and(|directory| EMPTY.contains(&directory));
        temporary || in_emptied || within.to_str().is_some_and(|within| LEFT_OUT.contains(&within))
    }
    fn ignores(self, error: &io::Error) -> bool {
        self == Exclude::RuntimeFiles && error.kind() == io::ErrorKind::NotFound
    }
}

/// Tests whether the file system can reflink `file` into the directory `to`.
pub fn shares_blocks(file: &Path, to: &Path) -> io::Result<bool> {
    let probe = to.join("probe");
    let shared = share(file, &probe)?;
    atomic_files::remove(&probe)?;
    Ok(shared)
}

/// Copies a file's content into a new file, without following a symlink at either path. Holes stay holes: a microVM's disk claims
/// terabytes.
pub fn plain_copy(from: &Path, to: &Path) -> io::Result<()> {
    use rustix::fs::{SeekFrom, seek};
    let (from, mut to, mut end) = (fs::open(from)?, new_file(to)?, 0);
    let found = from.metadata()?;
    if found.blocks() * 512 >= found.len() {
        return io::copy(&mut &from, &mut to).map(drop);
    }
    loop {
        // Past the last data, or in a file that Postgres has truncated meanwhile, the kernel finds none.
        let extent =
            seek(&from, SeekFrom::Data(end)).and_then(|start| Ok((start, seek(&from, SeekFrom::Hole(start))?)));
        let start;
        (start, end) = match extent {
            Err(rustix::io::Errno::NXIO) => return to.set_len(from.metadata()?.len()),
            extent => extent?,
        };
        seek(&from, SeekFrom::Start(start)).and(seek(&to, SeekFrom::Start(start)))?;
        io::copy(&mut io::Read::take(&from, end - start), &mut to)?;
    }
}

fn new_file(path: &Path) -> io::Result<File> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    fs::create_new(path)
}

/// Tries to create `to` as a reflink of `from`, and returns true on success. Otherwise `to` is left as an empty file.
pub fn share(from: &Path, to: &Path) -> io::Result<bool> {
    let (from, to) = (fs::open(from)?, new_file(to)?);
    Ok(rustix::fs::ioctl_ficlone(&to, &from).is_ok())
}

/// One operation that copies a directory tree, with its total size, its progress, and a flag that cancels it.
pub struct DirectoryCopy<'a> {
    pub stopped: &'a AtomicBool,
    pub percent: &'a AtomicU8,
    pub shares: bool,
    pub bytes: u64,
    pub exclude: Exclude,
}

static NEVER_STOPPED: AtomicBool = AtomicBool::new(false);
static UNUSED_PERCENT: AtomicU8 = AtomicU8::new(0);

impl DirectoryCopy<'_> {
    pub fn of(from: &Path, exclude: Exclude) -> io::Result<Self> {
        let mut bytes = 0;
        walk(from, exclude, &mut |_, metadata| {
            bytes += if metadata.is_file() { metadata.blocks() * 512 } else { 0 };
            Ok(())
        })?;
        Ok(Self { stopped: &NEVER_STOPPED, percent: &UNUSED_PERCENT, shares: false, bytes, exclude })
    }

    /// Returns the needed and the free bytes if a copy of the directory would not fit. `pool_free` is the free space of the storage pool,
    /// which may be less than the file system reports.
    pub fn no_room(&self, from: &Path, pool_free: Bytes) -> io::Result<Option<NoRoom>> {
        let StatVfs { f_frsize, f_bavail, f_blocks, .. } = statvfs(from)?;
        Ok(self.no_room_in((f_bavail * f_frsize).min(pool_free.0), f_blocks * f_frsize))
    }
    fn no_room_in(&self, available: u64, all: u64) -> Option<NoRoom> {
        let free = available.saturating_sub((all / 100 * FREE_PERCENT).min(FREE_BYTES_MAX));
        let needed = self.bytes;
        (!self.shares && needed > free).then_some(NoRoom { needed, free })
    }

    /// Copies the tree into the existing directory `to`. All files are synced to disk when it returns.
    pub fn run(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut copied = 0;
        walk(from, self.exclude, &mut |path, metadata| {
            if self.stopped.load(Ordering::Relaxed) {
                return Err(io::Error::new(io::ErrorKind::Interrupted, "nobody waits for it any more"));
            }
            let within = path.strip_prefix(from).map_err(io::Error::other)?;
            let target = to.join(within);
            if metadata.is_symlink() {
                // Skip the `pg_wal` symlink when copying a running Postgres, because the caller creates `pg_wal` as a real directory.
                if self.exclude == Exclude::RuntimeFiles && within == Path::new("pg_wal") {
                    return Ok(());
                }
                fs::symlink(fs::read_link(path)?, &target)?;
            } else if metadata.is_dir() {
                // Ignore "already exists", because the caller has created the top directory of the copy.
                match fs::create_dir(&target) {
                    Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                    _ => {}
                }
            } else if metadata.is_file() {
                match self.copy_file(path, &target) {
                    Err(error) if self.exclude.ignores(&error) => return Ok(()),
                    copied => copied?,
                }
                let before = copied;
                copied += metadata.blocks() * 512;
                if before / SPACE_CHECK_BYTES != copied / SPACE_CHECK_BYTES {
                    self.check_room(to)?;
                }
                let percent = copied.saturating_mul(100) / self.bytes.max(1);
                self.percent.store(percent.min(99) as u8, Ordering::Relaxed);
            } else {
                // Sockets and FIFOs hold no data, so they are skipped.
                return Ok(());
            }
            fs::set_owner_and_mode(&target, metadata)?;
            // The directory's entries follow, and a standby cluster's `pg_tblspc` is read-only.
            if metadata.is_dir() && metadata.mode() & 0o200 == 0 {
                atomic_files::set_writable(&target, true)
            } else {
                Ok(())
            }
        })?;
        Ok(rustix::fs::syncfs(fs::open_dir(to)?)?)
    }

    fn copy_file(&self, path: &Path, target: &Path) -> io::Result<()> {
        if !(self.shares && share(path, target)?) {
            plain_copy(path, target)?;
        }
        // Small files are not fsynced here. One `syncfs` at the end of the copy covers them all.
        let copied = fs::open(target)?;
        if copied.metadata()?.len() >= SYNC_BYTES { copied.sync_all() } else { Ok(()) }
    }

    /// Aborts the copy if free space runs low, so that it does not take the space that running Postgres instances need.
    fn check_room(&self, to: &Path) -> io::Result<()> {
        let StatVfs { f_frsize, f_bavail, f_blocks, .. } = statvfs(to)?;
        let least = (f_blocks * f_frsize / 100 * FREE_PERCENT).min(FREE_BYTES_MAX) / 2;
        match self.shares || f_bavail * f_frsize >= least {
            true => Ok(()),
            false => Err(io::Error::new(io::ErrorKind::StorageFull, "free space is running out; the copy is aborted")),
        }
    }
}

/// Visits a directory tree, each directory before its content, without following symlinks.
fn walk(
    directory: &Path,
    exclude: Exclude,
    visit: &mut impl FnMut(&Path, &Metadata) -> io::Result<()>,
) -> io::Result<()> {
    let mut open = vec![directory.to_path_buf()];
    while let Some(path) = open.pop() {
        if exclude.excludes(path.strip_prefix(directory).map_err(io::Error::other)?) {
            continue;
        }
        let metadata = match fs::symlink_metadata(&path) {
            Err(error) if exclude.ignores(&error) => continue,
            found => found?,
        };
        visit(&path, &metadata)?;
        if metadata.is_dir() {
            let entries = match fs::read_dir(&path) {
                Err(error) if exclude.ignores(&error) => continue,
                found => found?,
            };
            for entry in entries {
                open.push(entry?.path());
            }
        }
    }
    Ok(())
}

/// A callback that receives the progress of a copy or rewind in percent. It runs on the copying task and must not block.
pub type CloneProgress<'a> = &'a (dyn Fn(u8) + Send + Sync);

/// Copies a directory that does not change during the copy into the existing directory `into`.
pub async fn copy_directory(
    from: &Path,
    into: &Path,
    pool_free: Bytes,
    progress: CloneProgress<'_>,
) -> Result<(), InstanceError> {
    let failed = InstanceError::file("copy", from);
    let (from, into) = (from.to_path_buf(), into.to_path_buf());
    let copied = with_progress(
        move |stopped, percent| {
            let shares = match first_file(&from)? {
                Some(file) => shares_blocks(&file, &into)?,
                None => false,
            };
            let copy = DirectoryCopy { stopped, percent, shares, ..DirectoryCopy::of(&from, Exclude::Nothing)? };
            if let Some(no_room) = copy.no_room(&into, pool_free)? {
                return Ok(Some(no_room));
            }
            copy.run(&from, &into).map(|()| None)
        },
        progress,
    );
    match copied.await.map_err(failed)? {
        None => Ok(()),
        Some(NoRoom { needed, free }) => Err(InstanceError::NoRoom { needed: Bytes(needed), free: Bytes(free) }),
    }
}

fn first_file(directory: &Path) -> io::Result<Option<std::path::PathBuf>> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            return Ok(Some(entry.path()));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    #[test]
    fn a_copy_has_every_file_link_and_mode() {
        let temp = tempfile::tempdir().unwrap();
        let (from, to) = (temp.path().join("data"), temp.path().join("copy"));
        fs::create_dir_all(from.join("base/5")).unwrap();
        fs::write(from.join("base/5/16384"), vec![7; 20_000]).unwrap();
        fs::write(from.join("secret"), b"x").unwrap();
        fs::set_permissions(from.join("secret"), fs::Permissions::from_mode(0o600)).unwrap();
        fs::set_permissions(from.join("base"), fs::Permissions::from_mode(0o700)).unwrap();
        symlink("/elsewhere", from.join("pg_wal")).unwrap();
        fs::create_dir(&to).unwrap();
        let copy = DirectoryCopy::of(&from, Exclude::Nothing).unwrap();
        assert!(copy.bytes >= 20_000);
        copy.run(&from, &to).unwrap();
        assert_eq!(fs::read(to.join("base/5/16384")).unwrap(), vec![7; 20_000]);
        assert_eq!(fs::metadata(to.join("secret")).unwrap().mode() & 0o777, 0o600);
        assert_eq!(fs::metadata(to.join("base")).unwrap().mode() & 0o777, 0o700);
        assert_eq!(fs::read_link(to.join("pg_wal")).unwrap(), Path::new("/elsewhere"));
    }

    #[test]
    fn the_copy_of_a_sparse_file_is_sparse() {
        use std::os::unix::fs::FileExt;
        let temp = tempfile::tempdir().unwrap();
        let (from, to) = (temp.path().join("disk"), temp.path().join("copy"));
        let disk = fs::File::create(&from).unwrap();
        disk.set_len(32 << 20).unwrap();
        for offset in [0, 5_000_001, 20 << 20] {
            disk.write_all_at(b"data", offset).unwrap();
        }
        plain_copy(&from, &to).unwrap();
        assert!(fs::read(&from).unwrap() == fs::read(&to).unwrap());
        assert!(fs::metadata(&to).unwrap().blocks() * 512 < 8 << 20);
    }

    #[test]
    fn an_online_copy_excludes_runtime_files() {
        let temp = tempfile::tempdir().unwrap();
        let (from, to) = (temp.path().join("data"), temp.path().join("copy"));
        for directory in ["base/5", "base/pgsql_tmp", "global", "pg_wal/archive_status", "pg_replslot/other"] {
            fs::create_dir_all(from.join(directory)).unwrap();
        }
        let files =
            ["PG_VERSION", "postmaster.pid", "global/pg_control", "global/1262", "pg_wal/000000010000000000000001"];
        for file in files.iter().chain(&["pg_replslot/other/state", "base/5/pg_internal.init", "base/5/1249"]) {
            fs::write(from.join(file), b"x").unwrap();
        }
        fs::create_dir(&to).unwrap();
        DirectoryCopy::of(&from, Exclude::RuntimeFiles).unwrap().run(&from, &to).unwrap();
        let there = |name: &str| to.join(name).exists();
        assert!(["PG_VERSION", "global/1262", "base/5/1249", "pg_wal", "pg_replslot"].into_iter().all(there));
        let exclude =
            ["postmaster.pid", "global/pg_control", "pg_wal/archive_status", "pg_replslot/other", "base/pgsql_tmp"];
        assert!(!exclude.into_iter().any(there));
        assert!(!there("base/5/pg_internal.init"));
    }

    #[test]
    fn a_copy_that_does_not_fit_is_not_begun() {
        let temp = tempfile::tempdir().unwrap();
        let of = |bytes, shares| DirectoryCopy {
            bytes,
            shares,
            ..DirectoryCopy::of(temp.path(), Exclude::Nothing).unwrap()
        };
        let gib = 1 << 30;
        assert_eq!(of(2 * gib, false).no_room_in(12 * gib, 90 * gib), None);
        let refused = Some(NoRoom { needed: 9 * gib, free: 8 * gib });
        assert_eq!(of(9 * gib, false).no_room_in(12 * gib, 90 * gib), refused);
        assert_eq!(of(9 * gib, true).no_room_in(12 * gib, 90 * gib), None, "it takes no room");
        assert_eq!(
            of(gib, false).no_room_in(gib, 8 * gib),
            Some(NoRoom { needed: gib, free: gib - 8 * gib / 100 * 10 })
        );
        let huge = of(u64::MAX / 4, false);
        assert!(matches!(huge.no_room(temp.path(), Bytes(u64::MAX)).unwrap(), Some(NoRoom { .. })));
        let small = of(1 << 20, false).no_room(temp.path(), Bytes(1 << 20)).unwrap();
        assert!(matches!(small, Some(NoRoom { .. })), "the pool has less than the file system says: {small:?}");
    }

    #[test]
    fn a_copy_stops_when_it_is_cancelled() {
        let temp = tempfile::tempdir().unwrap();
        let (from, to) = (temp.path().join("data"), temp.path().join("copy"));
        fs::create_dir_all(&from).unwrap();
        fs::create_dir(&to).unwrap();
        let stopped = AtomicBool::new(true);
        let copy = DirectoryCopy { stopped: &stopped, ..DirectoryCopy::of(&from, Exclude::Nothing).unwrap() };
        assert_eq!(copy.run(&from, &to).unwrap_err().kind(), io::ErrorKind::Interrupted);
    }
}
