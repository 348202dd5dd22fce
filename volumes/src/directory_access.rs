//! Locks a directory for one process, and checks whether a user has permission to reach a directory.

use crate::volume::Owner;
use rustix::fs::{FlockOperation, flock};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Takes an exclusive `flock` on a directory. Returns `None` if another process holds the lock.
pub fn lock(path: &Path) -> io::Result<Option<File>> {
    let file = File::open(path)?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Some(file)),
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// Returns the topmost directory on the way into `dir` for which `owner` lacks execute permission. Supplementary groups and ACLs are
/// ignored, so a host that relies on them must still grant execute permission to others.
pub fn blocked_at(dir: &Path, owner: Owner) -> io::Result<Option<PathBuf>> {
    if owner.uid == 0 {
        return Ok(None);
    }
    let dir = fs::canonicalize(dir)?;
    let mut dirs: Vec<_> = dir.ancestors().collect();
    dirs.reverse();
    for dir in dirs {
        let found = fs::metadata(dir)?;
        let may_pass = match () {
            () if found.uid() == owner.uid => found.mode() & 0o100,
            () if found.gid() == owner.gid => found.mode() & 0o010,
            () => found.mode() & 0o001,
        };
        if may_pass == 0 {
            return Ok(Some(dir.to_path_buf()));
        }
    }
    Ok(None)
}
