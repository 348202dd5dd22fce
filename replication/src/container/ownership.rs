//! Gives a member's files to another OS user, after a fork or a change of runtime. It follows no link.

use crate::user::RunAs;
use rustix::fs::{AtFlags, Dir, FileType, Gid, Mode, OFlags, Uid, chownat, fstat, openat};
use rustix::io::Errno;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

/// Each level holds two file descriptors. A data directory has five levels.
const DEPTH_MAX: usize = 100;

/// Blocks until the change is durable. Root's own files stay root's. A file with several names changes only if `is_postgres_user` accepts
/// its owner, because the directory's owner could have linked it from elsewhere.
pub fn give_tree(directory: &Path, owner: RunAs, is_postgres_user: &dyn Fn(u32) -> bool) -> io::Result<()> {
    let top = pgstead_nofollow::open_dir(directory)?;
    let mut walk = Walk { owner, is_postgres_user, has_changed: false };
    walk.give(top.as_fd(), 0)?;
    if walk.has_changed {
        rustix::fs::syncfs(&top)?;
    }
    Ok(())
}

struct Walk<'a> {
    owner: RunAs,
    is_postgres_user: &'a dyn Fn(u32) -> bool,
    has_changed: bool,
}

impl Walk<'_> {
    fn give(&mut self, entry: BorrowedFd<'_>, depth: usize) -> io::Result<()> {
        let (found, RunAs { uid, gid }) = (fstat(entry)?, self.owner);
        let is_directory = FileType::from_raw_mode(found.st_mode) == FileType::Directory;
        let is_own = is_directory || found.st_nlink <= 1 || (self.is_postgres_user)(found.st_uid);
        // A directory changes before its entries, which locks the former user out.
        if (found.st_uid, found.st_gid) != (uid, gid) && found.st_uid != 0 && is_own {
            chownat(entry, "", Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)), AtFlags::EMPTY_PATH)?;
            self.has_changed = true;
        }
        if !is_directory {
            return Ok(());
        }
        if depth == DEPTH_MAX {
            return Err(io::Error::other(format!("it has more than {DEPTH_MAX} levels of directories; remove them")));
        }
        for name in Dir::new(openat(entry, ".", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?)? {
            let name = name?;
            if [c".", c".."].contains(&name.file_name()) {
                continue;
            }
            match openat(entry, name.file_name(), OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty()) {
                Err(Errno::NOENT) => {}
                child => self.give(child?.as_fd(), depth + 1)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::{MetadataExt, chown, lchown, symlink};

    #[test]
    fn links_give_away_no_file_from_outside() {
        if !rustix::process::geteuid().is_root() {
            return eprintln!("not run: changing owners needs root");
        }
        let place = tempfile::tempdir().unwrap();
        let [volume, outside] = ["volume", "outside"].map(|name| place.path().join(name));
        for (directory, uid) in [(&volume, 4001), (&volume.join("base"), 4001), (&outside, 4003)] {
            fs::create_dir(directory).unwrap();
            fs::write(directory.join("file"), "").unwrap();
            [directory.clone(), directory.join("file")].iter().for_each(|path| chown(path, Some(uid), None).unwrap());
        }
        symlink(&outside, volume.join("link")).unwrap();
        lchown(volume.join("link"), Some(4001), None).unwrap();
        fs::hard_link(outside.join("file"), volume.join("stolen")).unwrap();
        fs::hard_link(volume.join("file"), volume.join("second")).unwrap();

        give_tree(&volume, RunAs { uid: 4002, gid: 4002 }, &|uid| uid == 4001).unwrap();

        let owner = |path: &Path| fs::symlink_metadata(path).unwrap().uid();
        assert_eq!(["", "base/file", "link", "second"].map(|name| owner(&volume.join(name))), [4002; 4]);
        assert_eq!([owner(&outside), owner(&outside.join("file"))], [4003; 2]);
    }
}
