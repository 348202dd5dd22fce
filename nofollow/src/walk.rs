//! Resolves a path one name at a time, through open directories, and decides at each symbolic link whether to follow it.
//! A directory that is replaced after it was opened therefore changes nothing.

use crate::refused::refuse;
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, fstat, openat, openat2, readlinkat};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};

/// The only link that is followed in another user's directory. A member's WAL may have its own file system.
const WAL_LINK: &str = "pg_wal";
/// The kernel's limit for one path.
const LINKS_MAX: u32 = 40;
const DIRECTORY: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// A name for an open file that the kernel resolves to that very file (proc_pid_fd(5)).
pub(crate) fn path_of(open: &impl AsRawFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", open.as_raw_fd()))
}

/// The open directories from `/` down to one directory.
pub(crate) struct Walk {
    root: OwnedFd,
    below: Vec<OwnedFd>,
    links: u32,
    /// Set if the kernel has resolved this path in one call. `root` is then the directory itself.
    at_once: Option<PathBuf>,
}

impl Walk {
    pub(crate) fn to(directory: &Path) -> io::Result<Self> {
        // Most paths have no link, and one call proves that. After any error, also of a kernel without `openat2`, the walk decides.
        let directory = std::path::absolute(directory)?;
        match openat2(CWD, &directory, DIRECTORY, Mode::empty(), ResolveFlags::NO_SYMLINKS) {
            Ok(root) => Ok(Self { root, below: Vec::new(), links: 0, at_once: Some(directory) }),
            Err(_) => Self::name_by_name(&directory),
        }
    }

    fn name_by_name(directory: &Path) -> io::Result<Self> {
        let mut walk =
            Self { root: openat(CWD, "/", DIRECTORY, Mode::empty())?, below: Vec::new(), links: 0, at_once: None };
        // Errors name a link as the caller has spelt its path.
        let mut spelt = PathBuf::new();
        for component in directory.components() {
            spelt.push(component);
            walk.step(component, &spelt)?;
        }
        Ok(walk)
    }

    pub(crate) fn directory(&self) -> &OwnedFd {
        self.below.last().unwrap_or(&self.root)
    }

    /// Whether the directory, or one above it, belongs to neither root nor the user of this process.
    pub(crate) fn is_foreign(&self) -> io::Result<bool> {
        if let Some(path) = &self.at_once {
            // A path that leads to another directory by now is not trusted.
            let again = Self::name_by_name(path)?;
            let identity = |walk: &Self| fstat(walk.directory()).map(|stat| (stat.st_dev, stat.st_ino));
            return Ok(identity(self)? != identity(&again)? || again.is_foreign()?);
        }
        let myself = rustix::process::geteuid().as_raw();
        for directory in &self.below {
            if ![0, myself].contains(&fstat(directory)?.st_uid) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn step(&mut self, component: Component<'_>, spelt: &Path) -> io::Result<()> {
        match component {
            Component::RootDir => self.below.clear(),
            Component::ParentDir => drop(self.below.pop()),
            Component::CurDir | Component::Prefix(_) => {}
            Component::Normal(name) => match openat(self.directory(), name, DIRECTORY, Mode::empty()) {
                Ok(directory) => self.below.push(directory),
                Err(Errno::NOTDIR | Errno::LOOP) => self.follow(name, spelt)?,
                Err(errno) => return Err(errno.into()),
            },
        }
        Ok(())
    }

    fn follow(&mut self, name: &OsStr, spelt: &Path) -> io::Result<()> {
        let target = readlinkat(self.directory(), name, Vec::new()).map_err(|_| Errno::NOTDIR)?;
        let target = PathBuf::from(OsString::from_vec(target.into_bytes()));
        let (is_foreign, owner) = (self.is_foreign()?, fstat(self.directory())?.st_uid);
        if is_foreign && (name != WAL_LINK || owner == 0) {
            return Err(refuse(spelt));
        }
        self.links += 1;
        if self.links > LINKS_MAX {
            return Err(Errno::LOOP.into());
        }
        target.components().try_for_each(|component| self.step(component, spelt))?;
        // The link's owner gains nothing from root's work in a directory of the same owner.
        if is_foreign && fstat(self.directory())?.st_uid != owner {
            return Err(refuse(spelt));
        }
        Ok(())
    }
}

/// The last name of a path, in its open parent directory. The name itself may be a link.
pub(crate) struct Entry {
    pub(crate) parent: Walk,
    pub(crate) name: OsString,
}

impl Entry {
    pub(crate) fn of(path: &Path) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        match path.parent().zip(path.file_name()) {
            Some((parent, name)) => Ok(Self { parent: Walk::to(parent)?, name: name.into() }),
            None => Ok(Self { parent: Walk::to(&path)?, name: ".".into() }),
        }
    }

    /// For system calls that do not follow a link in the last name. It is valid while this value lives.
    pub(crate) fn path(&self) -> PathBuf {
        path_of(self.parent.directory()).join(&self.name)
    }
}
