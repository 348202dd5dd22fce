//! The root directory while it is built. Every change names one entry of a directory that was opened inside the root.
//! A link in an entry's parents is resolved inside the root. A link at the entry's own name is replaced, never followed.

use super::error::{DEPTH_MAX, EntryError, PATH_BYTES_MAX};
use crate::in_root::{Root, read_names, type_of};
use crate::limits::{ENTRIES_MAX, IMAGE_BYTES_MAX};
use crate::manifest::printable;
use crate::progress::Progress;
use rustix::fs::{
    AtFlags, FileType, Mode, OFlags, chmodat, fchmod, linkat, mkdirat, openat, symlinkat, syncfs, unlinkat,
};
use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

const DIRECTORY_MODE: Mode = Mode::from_raw_mode(0o755);

/// Whiteouts of a real image visit an entry once or twice. Repeated opaque markers could make the work quadratic.
const VISITS_MAX: u64 = 4 * ENTRIES_MAX;

pub(super) struct Tree {
    root: Root,
    progress: Progress,
    /// The resolved paths that the current layer has written, with their parents. Whiteouts spare them.
    written: PathSet,
    /// Devices and pipes, so that hard links to them are left out too.
    left_out: PathSet,
    entries: u64,
    bytes: u64,
    visits: u64,
}

/// Keeps keyed hashes, because a million long paths would take gigabytes.
#[derive(Default)]
struct PathSet(HashSet<u64>, RandomState);

impl PathSet {
    fn insert(&mut self, path: &Path) -> bool {
        self.0.insert(self.1.hash_one(path))
    }

    fn contains(&self, path: &Path) -> bool {
        self.0.contains(&self.1.hash_one(path))
    }
}

/// The entries that a removal keeps.
#[derive(Clone, Copy, PartialEq)]
enum Spare {
    Nothing,
    CurrentLayer,
}

impl Tree {
    pub fn create(path: &Path, progress: &Progress) -> io::Result<Self> {
        std::fs::create_dir(path)?;
        let root = Root::open(path)?;
        fchmod(&root.0, DIRECTORY_MODE)?;
        let (written, left_out) = Default::default();
        Ok(Self { root, progress: progress.clone(), written, left_out, entries: 0, bytes: 0, visits: 0 })
    }

    pub fn begin_layer(&mut self) {
        self.written = PathSet::default();
    }

    /// One call for the whole file system is much faster than an fsync for each of many thousand files.
    pub fn sync(&self) -> io::Result<()> {
        Ok(syncfs(&self.root.0)?)
    }

    pub fn count_entry(&mut self, bytes: u64) -> Result<(), EntryError> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes > IMAGE_BYTES_MAX { Err(EntryError::TooManyBytes) } else { count(&mut self.entries) }
    }

    /// An existing directory keeps its contents.
    pub fn add_directory(&mut self, parent: &Path, name: &OsStr) -> Result<(), EntryError> {
        let (directory, path) = self.prepare(parent, name)?;
        if type_of(&directory, name)? != Some(FileType::Directory) {
            self.remove(&directory, &path, Spare::Nothing)?;
            make_directory(&directory, &path)?;
        }
        Ok(())
    }

    pub fn add_file(&mut self, parent: &Path, name: &OsStr, mode: Mode) -> Result<File, EntryError> {
        let (directory, _) = self.vacate(parent, name)?;
        let file = openat(&directory, name, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC, mode)?;
        // The process's umask has narrowed the mode.
        fchmod(&file, mode)?;
        Ok(file.into())
    }

    pub fn add_symlink(&mut self, parent: &Path, name: &OsStr, target: &Path) -> Result<(), EntryError> {
        let (directory, _) = self.vacate(parent, name)?;
        Ok(symlinkat(target, &directory, name)?)
    }

    pub fn add_hard_link(&mut self, parent: &Path, name: &OsStr, target: &Path) -> Result<(), EntryError> {
        let missing = || EntryError::MissingLinkTarget { target: printable(&target.to_string_lossy()) };
        let (target_parent, target_name) = target.parent().zip(target.file_name()).ok_or_else(missing)?;
        let (target_directory, target_parent) = self.find_directory(target_parent)?.ok_or_else(missing)?;
        let target = target_parent.join(target_name);
        match type_of(&target_directory, target_name)? {
            None if self.left_out.contains(&target) => return self.leave_out(parent, name),
            None | Some(FileType::Directory) => return Err(missing()),
            Some(_) => {}
        }
        let (directory, path) = self.prepare(parent, name)?;
        if path != target {
            self.remove(&directory, &path, Spare::Nothing)?;
            // Without AT_SYMLINK_FOLLOW, a symbolic link is linked itself.
            linkat(&target_directory, target_name, &directory, name, AtFlags::empty())?;
        }
        Ok(())
    }

    /// The entry is not created, but it still hides a lower layer's entry.
    pub fn leave_out(&mut self, parent: &Path, name: &OsStr) -> Result<(), EntryError> {
        let (_, path) = self.vacate(parent, name)?;
        self.left_out.insert(&path);
        Ok(())
    }

    /// Removes the lower layers' `name`, or all their entries of `parent`. The order within the current layer does not matter.
    pub fn hide_lower(&mut self, parent: &Path, name: Option<&OsStr>) -> Result<(), EntryError> {
        let Some((directory, parent)) = self.find_directory(parent)? else { return Ok(()) };
        self.mark_written(&parent);
        match name {
            Some(name) => self.remove(&directory, &parent.join(name), Spare::CurrentLayer),
            None => self.remove_children(&directory, &parent, Spare::CurrentLayer),
        }
    }

    fn find_directory(&self, path: &Path) -> io::Result<Option<(OwnedFd, PathBuf)>> {
        match self.root.resolve(path).and_then(|resolved| Ok((self.root.open_directory(&resolved)?, resolved))) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Opens an entry's parent, creating it if necessary. Also returns the entry's resolved path.
    fn prepare(&mut self, parent: &Path, name: &OsStr) -> Result<(OwnedFd, PathBuf), EntryError> {
        let (directory, path) = match self.root.open_directory(parent) {
            // Nearly always, the parent exists and its path has no link.
            Ok(directory) => (directory, parent.join(name)),
            Err(_) => {
                let resolved = self.root.resolve_or(parent, |directory, missing| {
                    count(&mut self.entries)?;
                    make_directory(directory, missing)
                })?;
                (self.root.open_directory(&resolved)?, resolved.join(name))
            }
        };
        check_length(&path)?;
        self.mark_written(&path);
        Ok((directory, path))
    }

    /// Like `prepare`, and frees the name. Writing into an existing file would also change its other hard links.
    fn vacate(&mut self, parent: &Path, name: &OsStr) -> Result<(OwnedFd, PathBuf), EntryError> {
        let (directory, path) = self.prepare(parent, name)?;
        self.remove(&directory, &path, Spare::Nothing)?;
        Ok((directory, path))
    }

    fn mark_written(&mut self, path: &Path) {
        for ancestor in path.ancestors() {
            if !self.written.insert(ancestor) {
                break;
            }
        }
    }

    /// `path` is resolved, and `directory` is its open parent.
    fn remove(&mut self, directory: &OwnedFd, path: &Path, spare: Spare) -> Result<(), EntryError> {
        let name = path.file_name().ok_or(EntryError::InvalidName)?;
        let Some(kind) = type_of(directory, name)? else { return Ok(()) };
        let is_directory = kind == FileType::Directory;
        if is_directory {
            self.remove_children(&self.root.open_directory(path)?, path, spare)?;
        }
        if spare == Spare::Nothing || !self.written.contains(path) {
            unlinkat(directory, name, if is_directory { AtFlags::REMOVEDIR } else { AtFlags::empty() })?;
        }
        Ok(())
    }

    fn remove_children(&mut self, directory: &OwnedFd, path: &Path, spare: Spare) -> Result<(), EntryError> {
        for name in read_names(directory)? {
            self.visits += 1;
            if self.visits > VISITS_MAX {
                return Err(EntryError::TooManyWhiteouts);
            }
            if self.progress.is_cancelled() {
                return Err(EntryError::Io(io::ErrorKind::Interrupted.into()));
            }
            self.remove(directory, &path.join(name), spare)?;
        }
        Ok(())
    }
}

fn count(entries: &mut u64) -> Result<(), EntryError> {
    *entries += 1;
    if *entries > ENTRIES_MAX { Err(EntryError::TooManyEntries) } else { Ok(()) }
}

/// Applies to resolved paths, because links let a short name reach any depth.
fn check_length(path: &Path) -> Result<(), EntryError> {
    let is_valid = path.as_os_str().len() <= PATH_BYTES_MAX && path.iter().count() <= DEPTH_MAX + 2;
    if is_valid { Ok(()) } else { Err(EntryError::InvalidName) }
}

fn make_directory(parent: &OwnedFd, path: &Path) -> Result<(), EntryError> {
    check_length(path)?;
    let name = path.file_name().ok_or(EntryError::InvalidName)?;
    mkdirat(parent, name, DIRECTORY_MODE)?;
    // chmod follows links, but the name was just created as a directory, and no other process writes here.
    Ok(chmodat(parent, name, DIRECTORY_MODE, AtFlags::empty())?)
}
