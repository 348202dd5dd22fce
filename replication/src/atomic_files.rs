//! Replaces files atomically. A new file has its final owner and mode before any content is written.

use crate::user::RunAs;
use pgstead_nofollow::{self as fs, File};
use pgstead_types::Bytes;
use rustix::fs::{Gid, Uid};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// How durable a write must be when the function returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Survives {
    /// The file is written without fsync, so it survives only a crash of the daemon. This is enough for files that every start of Postgres
    /// rewrites.
    Processes,
    /// The write is fsynced and survives a power loss.
    PowerLoss,
}

/// The free space on the file system of `path`, without the blocks that are reserved for root.
pub fn free_for_postgres(path: &Path) -> io::Result<Bytes> {
    let found = fs::statvfs(path)?;
    Ok(Bytes(found.f_bavail.saturating_mul(found.f_frsize)))
}

/// Replaces `path` atomically with a file that only `owner` can read.
pub fn replace(path: &Path, bytes: &[u8], owner: RunAs, survives: Survives) -> io::Result<()> {
    let fresh = path.with_file_name(format!("{}.new", path.file_name().unwrap_or_default().to_string_lossy()));
    remove(&fresh)?;
    // Create the file exclusively: Postgres' OS user owns the directory, and root must not follow a symlink placed there.
    let mut file = fs::create_new(&fresh)?;
    give_to(&file, owner)?;
    file.write_all(bytes)?;
    if survives == Survives::PowerLoss {
        file.sync_all()?;
    }
    fs::rename(&fresh, path)?;
    if survives == Survives::PowerLoss {
        sync_parent(path)?;
    }
    Ok(())
}

/// Calls [`replace`] unless the file already has this content, owner and mode.
pub fn ensure(path: &Path, bytes: &[u8], owner: RunAs, survives: Survives) -> io::Result<()> {
    if is_as_wanted(path, bytes, owner).unwrap_or(false) { Ok(()) } else { replace(path, bytes, owner, survives) }
}

/// Compares a file without following a symlink or blocking on a FIFO, which the directory's owner could have placed there.
fn is_as_wanted(path: &Path, bytes: &[u8], owner: RunAs) -> io::Result<bool> {
    let mut file = fs::open(path)?;
    let found = file.metadata()?;
    if found.permissions().mode() & 0o7777 != 0o600
        || (found.uid(), found.gid()) != (owner.uid, owner.gid)
        || found.len() != bytes.len() as u64
    {
        return Ok(false);
    }
    let mut held = Vec::with_capacity(bytes.len());
    file.read_to_end(&mut held)?;
    Ok(held == bytes)
}

/// Durably creates all `paths` with the same content. They must not exist yet, and must be in one directory. They are hard links to one
/// file, so a thousand paths need no more fsyncs than one.
pub fn create_identical(paths: &[PathBuf], bytes: &[u8], owner: RunAs) -> io::Result<()> {
    let Some(first) = paths.first() else { return Ok(()) };
    let model = first.with_extension("model");
    replace(&model, bytes, owner, Survives::PowerLoss)?;
    for path in paths {
        fs::hard_link(&model, path)?;
    }
    remove(&model)?;
    sync_parent(first)
}

pub fn replace_json<T: Serialize>(path: &Path, value: &T, owner: RunAs, survives: Survives) -> io::Result<()> {
    let mut bytes = serde_json::to_vec_pretty(value).map_err(io::Error::other)?;
    bytes.push(b'\n');
    replace(path, &bytes, owner, survives)
}

/// Returns `None` if the file does not exist, and an error if it cannot be parsed.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match read_plain(path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(io::Error::other),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Opens a regular file in a directory of Postgres' OS user. It follows no symlink and does not block on a FIFO.
pub fn open_plain(path: &Path) -> io::Result<File> {
    fs::open(path)
}

/// Reads a regular file like [`open_plain`], up to 64 MiB. pgstead only reads small files this way.
pub fn read_plain(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    open_plain(path)?.take(64 << 20).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Removes a file. Returns false if the file did not exist.
pub fn remove(path: &Path) -> io::Result<bool> {
    match fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Removes a directory recursively. A missing directory is not an error.
pub fn remove_directory(path: &Path) -> io::Result<()> {
    // In the data directory of a standby cluster, this one is read-only.
    set_writable(&path.join("pg_tblspc"), true)?;
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Gives a directory's owner the right to change its entries, or takes it from everyone. Does nothing if it cannot be opened.
pub fn set_writable(path: &Path, is_writable: bool) -> io::Result<()> {
    let Ok(directory) = fs::open_dir(path) else { return Ok(()) };
    let mode = directory.metadata()?.mode() & 0o7777;
    let wanted = if is_writable { mode | 0o200 } else { mode & !0o222 };
    if wanted == mode { Ok(()) } else { directory.set_permissions(fs::Permissions::from_mode(wanted)) }
}

/// Creates a directory if it is missing, and gives it to `owner` with mode 0700.
pub fn ensure_directory(path: &Path, owner: RunAs) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let directory = fs::open_dir(path)?;
    give_to(&directory, owner)?;
    directory.set_permissions(fs::Permissions::from_mode(0o700))
}

/// Removes a directory when dropped, so that a cancelled dump leaves no password behind.
pub struct RemovedOnDrop(pub PathBuf);

impl Drop for RemovedOnDrop {
    fn drop(&mut self) {
        let _ = remove_directory(&self.0);
    }
}

pub fn sync_parent(path: &Path) -> io::Result<()> {
    fs::open_dir(path.parent().unwrap_or(Path::new("/")))?.sync_all()
}

pub fn give_to(file: &File, owner: RunAs) -> io::Result<()> {
    if owner.is_someone_else() {
        rustix::fs::fchown(file, Some(Uid::from_raw(owner.uid)), Some(Gid::from_raw(owner.gid)))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn only_regular_files_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let (plain, link) = (dir.path().join("plain"), dir.path().join("link"));
        fs::write(&plain, "7").unwrap();
        std::os::unix::fs::symlink(&plain, &link).unwrap();
        assert_eq!(read_json::<u32>(&plain).unwrap(), Some(7));
        assert_eq!(read_json::<u32>(&dir.path().join("none")).unwrap(), None);
        let pipe = dir.path().join("pipe");
        rustix::fs::mknodat(rustix::fs::CWD, &pipe, rustix::fs::FileType::Fifo, rustix::fs::Mode::RUSR, 0).unwrap();
        for path in [&link, &pipe, &dir.path().to_path_buf()] {
            assert!(read_json::<u32>(path).is_err(), "{path:?}");
        }
    }
}
