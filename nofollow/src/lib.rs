//! `std::fs` for a root process in directories that Postgres' user owns. Import it as `fs`.
//!
//! No symbolic link is followed at any depth below a directory that belongs to neither root nor the user of this process. The
//! exception is `pg_wal`, if it leads to a directory of the same owner. Links above such a directory are the administrator's, and
//! are followed. A file is opened only if it is a regular file. See `docs/decisions/0070-root-follows-no-link.md`.

mod readable;
mod refused;
#[cfg(test)]
mod tests;
mod walk;

pub use readable::{Files, Kind, OnHost, OpenFile};
pub use refused::is_refusal;
pub use std::fs::{File, Metadata, Permissions, TryLockError};

use refused::refuse;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, RenameFlags, StatVfs, fstat, openat};
use rustix::io::Errno;
use std::ffi::OsString;
use std::fs::FileType;
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use walk::{Entry, Walk, path_of};

/// pgstead reads only small files whole. Their owner could make one as large as the disk.
const READ_BYTES_MAX: u64 = 64 << 20;

/// Opens the last name of `path`, whatever its type, unless it is a symbolic link or a hard link to another user's file.
fn open_entry(path: &Path, flags: OFlags) -> io::Result<(File, Metadata)> {
    let entry = Entry::of(path)?;
    let parent = entry.parent.directory();
    // Without NONBLOCK, opening a named pipe waits for its other end.
    let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = match openat(parent, entry.name.as_os_str(), flags, Mode::RUSR | Mode::WUSR) {
        Err(Errno::LOOP) => return Err(refuse(path)),
        opened => File::from(opened?),
    };
    let found = file.metadata()?;
    let has_other_names = !found.is_dir() && found.nlink() > 1;
    if found.is_symlink() || (has_other_names && found.uid() != fstat(parent)?.st_uid && entry.parent.is_foreign()?) {
        return Err(refuse(path));
    }
    Ok((file, found))
}

fn open_regular(path: &Path, flags: OFlags) -> io::Result<File> {
    let (file, found) = open_entry(path, flags)?;
    if found.is_file() { Ok(file) } else { Err(io::Error::other("it is not a regular file")) }
}

/// Opens a regular file for reading.
pub fn open(path: impl AsRef<Path>) -> io::Result<File> {
    open_regular(path.as_ref(), OFlags::RDONLY)
}

/// Opens an existing regular file for writing.
pub fn open_to_write(path: impl AsRef<Path>) -> io::Result<File> {
    open_regular(path.as_ref(), OFlags::WRONLY)
}

/// Opens a regular file for appending. A missing file is created with mode 0600.
pub fn open_to_append(path: impl AsRef<Path>) -> io::Result<File> {
    open_regular(path.as_ref(), OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE)
}

/// Creates a file with mode 0600. Fails if the name exists.
pub fn create_new(path: impl AsRef<Path>) -> io::Result<File> {
    open_regular(path.as_ref(), OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)
}

/// Opens a directory, for example to sync or lock it.
pub fn open_dir(path: impl AsRef<Path>) -> io::Result<File> {
    File::open(path_of(Walk::to(path.as_ref())?.directory()))
}

/// Reads a whole regular file of at most 64 MiB.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    open(path)?.take(READ_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > READ_BYTES_MAX { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(bytes) }
}

pub fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    String::from_utf8(read(path)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Overwrites a regular file in place, or creates it with mode 0600.
pub fn write(path: impl AsRef<Path>, bytes: impl AsRef<[u8]>) -> io::Result<()> {
    let mut file = open_regular(path.as_ref(), OFlags::WRONLY | OFlags::CREATE)?;
    // O_TRUNC would empty the file before it is checked.
    file.set_len(0)?;
    file.write_all(bytes.as_ref())
}

/// Describes the last name itself, also if it is a link.
pub fn symlink_metadata(path: impl AsRef<Path>) -> io::Result<Metadata> {
    std::fs::symlink_metadata(Entry::of(path.as_ref())?.path())
}

/// Describes a file or directory. A link is an error, unless it may be followed to a directory.
pub fn metadata(path: impl AsRef<Path>) -> io::Result<Metadata> {
    let found = symlink_metadata(&path)?;
    if found.is_symlink() { open_dir(path)?.metadata() } else { Ok(found) }
}

/// Whether the name exists, also as a link.
pub fn exists(path: impl AsRef<Path>) -> bool {
    symlink_metadata(path).is_ok()
}

pub fn is_dir(path: impl AsRef<Path>) -> bool {
    Walk::to(path.as_ref()).is_ok()
}

/// Describes the file system of a directory.
pub fn statvfs(directory: impl AsRef<Path>) -> io::Result<StatVfs> {
    Ok(rustix::fs::fstatvfs(open_dir(directory)?)?)
}

pub fn read_link(path: impl AsRef<Path>) -> io::Result<PathBuf> {
    std::fs::read_link(Entry::of(path.as_ref())?.path())
}

/// One name in a directory. Its type and metadata are those of the name itself.
pub struct DirEntry {
    path: PathBuf,
    entry: std::fs::DirEntry,
}

impl DirEntry {
    pub fn path(&self) -> PathBuf {
        self.path.clone()
    }
    pub fn file_name(&self) -> OsString {
        self.entry.file_name()
    }
    pub fn file_type(&self) -> io::Result<FileType> {
        self.entry.file_type()
    }
    pub fn metadata(&self) -> io::Result<Metadata> {
        self.entry.metadata()
    }
}

/// The names in a directory.
pub struct ReadDir {
    directory: PathBuf,
    entries: std::fs::ReadDir,
}

impl Iterator for ReadDir {
    type Item = io::Result<DirEntry>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.entries.next()?.map(|entry| DirEntry { path: self.directory.join(entry.file_name()), entry }))
    }
}

pub fn read_dir(path: impl AsRef<Path>) -> io::Result<ReadDir> {
    let entries = std::fs::read_dir(path_of(Walk::to(path.as_ref())?.directory()))?;
    Ok(ReadDir { directory: path.as_ref().to_path_buf(), entries })
}

/// Creates a directory with mode 0700.
pub fn create_dir(path: impl AsRef<Path>) -> io::Result<()> {
    Ok(rustix::fs::mkdirat(CWD, Entry::of(path.as_ref())?.path(), Mode::RWXU)?)
}

pub fn symlink(target: impl AsRef<Path>, link: impl AsRef<Path>) -> io::Result<()> {
    std::os::unix::fs::symlink(target, Entry::of(link.as_ref())?.path())
}

pub fn hard_link(original: impl AsRef<Path>, link: impl AsRef<Path>) -> io::Result<()> {
    let (original, link) = (Entry::of(original.as_ref())?, Entry::of(link.as_ref())?);
    Ok(rustix::fs::linkat(CWD, original.path(), CWD, link.path(), AtFlags::empty())?)
}

pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    let (from, to) = (Entry::of(from.as_ref())?, Entry::of(to.as_ref())?);
    std::fs::rename(from.path(), to.path())
}

/// Swaps two names atomically.
pub fn exchange(one: impl AsRef<Path>, other: impl AsRef<Path>) -> io::Result<()> {
    let (one, other) = (Entry::of(one.as_ref())?, Entry::of(other.as_ref())?);
    Ok(rustix::fs::renameat_with(CWD, one.path(), CWD, other.path(), RenameFlags::EXCHANGE)?)
}

pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    std::fs::remove_file(Entry::of(path.as_ref())?.path())
}

/// Removes a directory with its contents. A link is removed itself, at any depth.
pub fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    std::fs::remove_dir_all(Entry::of(path.as_ref())?.path())
}

/// Gives a copy the owner of its original, and the mode unless it is a link. Set-user-id and set-group-id bits are dropped: the
/// original's owner has chosen the mode, and the copy belongs to root at first.
pub fn set_owner_and_mode(path: impl AsRef<Path>, original: &Metadata) -> io::Result<()> {
    if original.is_symlink() {
        let link = Entry::of(path.as_ref())?;
        let opened = openat(CWD, link.path(), OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
        let opened = File::from(opened);
        if !opened.metadata()?.is_symlink() {
            return Err(io::Error::other("it is not a link any more"));
        }
        let (uid, gid) = (rustix::fs::Uid::from_raw(original.uid()), rustix::fs::Gid::from_raw(original.gid()));
        return Ok(rustix::fs::chownat(&opened, "", Some(uid), Some(gid), AtFlags::EMPTY_PATH)?);
    }
    let (file, _) = open_entry(path.as_ref(), OFlags::RDONLY)?;
    std::os::unix::fs::fchown(&file, Some(original.uid()), Some(original.gid()))?;
    file.set_permissions(Permissions::from_mode(original.mode() & 0o777))
}

/// A Unix socket that was reached without following a link.
pub struct Socket(File);

impl Socket {
    pub fn find(path: impl AsRef<Path>) -> io::Result<Self> {
        Ok(Self(open_entry(path.as_ref(), OFlags::PATH)?.0))
    }
    /// The address to connect to. It is valid while this value lives.
    pub fn address(&self) -> PathBuf {
        path_of(&self.0)
    }
}

/// The links below `directory` that an operation of this process has refused, and that are still there.
pub fn refused_below(directory: &Path) -> Vec<PathBuf> {
    let mut links = refused::remembered_below(directory);
    links.retain(|link| {
        let is_there = match symlink_metadata(link) {
            Ok(found) if found.is_symlink() => !is_dir(link),
            Ok(found) => !found.is_dir() && found.nlink() > 1,
            Err(_) => false,
        };
        if !is_there {
            refused::forget(link);
        }
        is_there
    });
    links.sort();
    links
}

/// For a directory that the administrator has named, such as one in a home directory: resolves its links once, if this crate would
/// refuse one of them. Otherwise the path stays as it was spelt. The directory need not exist.
pub fn resolve_trusted(directory: &Path) -> PathBuf {
    if !Walk::to(directory).is_err_and(|error| is_refusal(&error)) {
        return directory.to_path_buf();
    }
    let resolved = |above: &Path| Some(above.canonicalize().ok()?.join(directory.strip_prefix(above).ok()?));
    directory.ancestors().find_map(resolved).unwrap_or_else(|| directory.to_path_buf()).components().collect()
}
