//! Resolves paths as a process inside an image's root would: an absolute link starts at that root, and `..` stops there.
//!
//! The kernel confines every open with `openat2(RESOLVE_IN_ROOT)`. This file reads the links itself, because callers need the
//! resolved path and the kernel does not return it.

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, fstat, openat2, readlinkat, statat};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

/// Linux has the same limit.
const LINKS_MAX: usize = 40;

/// The names that one resolution may visit. Links could otherwise make each path cost 80,000 system calls.
const STEPS_MAX: usize = 512;

/// An open root directory.
pub(crate) struct Root(pub OwnedFd);

impl Root {
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?))
    }

    /// Opens a path that has neither links nor `..`.
    pub fn open_resolved(&self, path: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
        let confined = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS;
        openat2(&self.0, path, flags | OFlags::CLOEXEC, Mode::empty(), confined)
    }

    pub fn open_directory(&self, resolved: &Path) -> Result<OwnedFd, Errno> {
        self.open_resolved(resolved, OFlags::RDONLY | OFlags::DIRECTORY)
    }

    /// The absolute path inside the root, without links.
    pub fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        self.resolve_or(path, |_, _| Err(io::Error::from(Errno::NOENT)))
    }

    /// Calls `on_missing` with the open parent and the resolved path of each missing name. It may create a directory there.
    pub fn resolve_or<E: From<io::Error>>(
        &self,
        path: &Path,
        mut on_missing: impl FnMut(&OwnedFd, &Path) -> Result<(), E>,
    ) -> Result<PathBuf, E> {
        let failed = |errno: Errno| E::from(errno.into());
        let mut resolved = PathBuf::from("/");
        let mut pending: Vec<_> = steps_reversed(path).collect();
        let mut links = 0;
        for _ in 0..STEPS_MAX {
            let Some(name) = pending.pop() else { return Ok(resolved) };
            let parent = self.open_directory(&resolved).map_err(failed)?;
            if name == ".." {
                resolved.pop();
                continue;
            }
            match readlinkat(&parent, &name, Vec::new()) {
                Ok(_) if links == LINKS_MAX => break,
                Ok(target) => {
                    links += 1;
                    let target = Path::new(OsStr::from_bytes(target.as_bytes()));
                    if target.is_absolute() {
                        resolved = PathBuf::from("/");
                    }
                    pending.extend(steps_reversed(target));
                }
                // The name exists and is no link.
                Err(Errno::INVAL) => resolved.push(name),
                Err(Errno::NOENT) => {
                    resolved.push(name);
                    on_missing(&parent, &resolved)?;
                }
                Err(errno) => return Err(failed(errno)),
            }
        }
        Err(failed(Errno::LOOP))
    }

    /// The resolved path and the mode of a regular file.
    pub fn find_file(&self, path: &Path) -> io::Result<(PathBuf, Mode)> {
        let resolved = self.resolve(path)?;
        // O_PATH does not wake a device or wait for the other end of a pipe.
        let mode = fstat(self.open_resolved(&resolved, OFlags::PATH)?)?.st_mode;
        if FileType::from_raw_mode(mode) != FileType::RegularFile {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a regular file"));
        }
        Ok((resolved, Mode::from_raw_mode(mode)))
    }

    pub fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        let names = read_names(&self.open_directory(&self.resolve(directory)?)?)?;
        let mut names: Vec<_> = names.into_iter().filter_map(|name| name.into_string().ok()).collect();
        names.sort();
        Ok(names)
    }
}

fn steps_reversed(path: &Path) -> impl Iterator<Item = OsString> {
    let steps = path.components().rev().filter(|step| matches!(step, Component::Normal(_) | Component::ParentDir));
    steps.map(|step| step.as_os_str().to_owned())
}

pub(crate) fn read_names(directory: &OwnedFd) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name != "." && name != ".." {
            names.push(name.to_owned());
        }
    }
    Ok(names)
}

/// The type of the name itself, or `None` if it does not exist.
pub(crate) fn type_of(parent: &OwnedFd, name: &OsStr) -> io::Result<Option<FileType>> {
    match statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => Ok(None),
        found => Ok(Some(FileType::from_raw_mode(found?.st_mode))),
    }
}

/// Reads a regular file of an image. A file above `bytes_max` fails with `FileTooLarge`.
pub fn read_in_root(root: &Path, path: &str, bytes_max: u64) -> io::Result<Vec<u8>> {
    let root = Root::open(root)?;
    let (resolved, _) = root.find_file(Path::new(path))?;
    let file = File::from(root.open_resolved(&resolved, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY)?);
    let mut bytes = Vec::new();
    file.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(bytes) }
}

/// The sorted names of all entries in a directory of an image. Names that are not UTF-8 are left out.
pub fn list_in_root(root: &Path, directory: &str) -> io::Result<Vec<String>> {
    Root::open(root)?.list(Path::new(directory))
}

/// The absolute path of an existing file or directory as seen inside the root, without links.
pub fn resolve_in_root(root: &Path, path: impl AsRef<Path>) -> io::Result<PathBuf> {
    Root::open(root)?.resolve(path.as_ref())
}
