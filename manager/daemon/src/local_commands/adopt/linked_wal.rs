//! Replaces a `pg_wal` that is a symbolic link by a copy of its directory, because a member's volume must hold all its data.
//!
//! A first pass runs beside the server, so the pass after its stop has little to copy. Root copies only files of Postgres' user.

use pgstead_nofollow as fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A file that was changed more recently could change again without getting another time.
const SETTLED: Duration = Duration::from_secs(10);

/// The directory that `pg_wal` links to. It is an error if that cannot be copied to `copy`, which may have a part already.
pub fn examine(data: &Path, copy: &Path) -> io::Result<Option<PathBuf>> {
    let link = data.join("pg_wal");
    if !fs::symlink_metadata(&link)?.is_symlink() {
        return Ok(None);
    }
    let directory = fs::resolve_trusted(&data.join(fs::read_link(link)?)).canonicalize()?;
    if fs::metadata(&directory)?.uid() != fs::metadata(data)?.uid() || directory.starts_with(data) {
        let why = format!("{} belongs to another user, or lies within the data directory", directory.display());
        return Err(io::Error::other(why));
    }
    // The server goes on writing WAL and data during the copy.
    let (needed, space) = ((2 * size_of(&directory)).saturating_sub(size_of(copy)), fs::statvfs(data)?);
    if needed > space.f_bavail.saturating_mul(space.f_frsize) {
        return Err(io::Error::other(format!("its file system needs {} of free space", pgstead_types::Bytes(needed))));
    }
    Ok(Some(directory))
}

fn size_of(directory: &Path) -> u64 {
    fs::read_dir(directory).into_iter().flatten().filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len())).sum()
}

/// Makes `to` a durable copy of `from`. It is exact only if the server is down.
pub fn copy(from: &Path, to: &Path, owner_uid: u32) -> io::Result<()> {
    match fs::is_dir(from.join("archive_status")) {
        true => copy_directory(from, to, owner_uid),
        false => Err(io::Error::other("it has no WAL; mount its file system, and run the command again")),
    }
}

fn copy_directory(from: &Path, to: &Path, owner_uid: u32) -> io::Result<()> {
    if !fs::is_dir(to) {
        fs::create_dir(to)?;
    }
    for entry in fs::read_dir(to)?.collect::<io::Result<Vec<_>>>()? {
        if !entry.file_type()?.is_dir() && !fs::exists(from.join(entry.file_name())) {
            fs::remove_file(entry.path())?;
        }
    }
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true if entry.file_name() == "lost+found" => {}
            true => copy_directory(&entry.path(), &target, owner_uid)?,
            false => copy_file(&entry.path(), &target, owner_uid)?,
        }
    }
    fs::set_owner_and_mode(to, &fs::metadata(from)?)?;
    fs::open_dir(to)?.sync_all()
}

fn copy_file(from: &Path, to: &Path, owner_uid: u32) -> io::Result<()> {
    let mut original = match fs::open(from) {
        // A running server recycles its segments.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    let found = original.metadata()?;
    let changed_at = found.modified()?;
    if found.uid() != owner_uid {
        return Err(io::Error::other(format!("{} belongs to another user", from.display())));
    }
    if let Ok(earlier) = fs::symlink_metadata(to) {
        if earlier.len() == found.len() && earlier.modified()? == changed_at {
            return Ok(());
        }
        fs::remove_file(to)?;
    }
    let is_settled = changed_at.elapsed().is_ok_and(|age| age > SETTLED);
    let mut copy = fs::create_new(to)?;
    io::copy(&mut original, &mut copy)?;
    fs::set_owner_and_mode(to, &found)?;
    copy.sync_all()?;
    // Only a complete copy gets the original's time.
    copy.set_modified(if is_settled { changed_at } else { std::time::UNIX_EPOCH })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_pass_copies_only_what_may_have_changed() {
        let folder = tempfile::tempdir().unwrap();
        let [data, from, to] = ["data", "wal", "copy"].map(|name| folder.path().join(name));
        std::fs::create_dir_all(from.join("archive_status")).unwrap();
        std::fs::create_dir(&data).unwrap();
        std::os::unix::fs::symlink("../wal", data.join("pg_wal")).unwrap();
        assert_eq!(examine(&data, &to).unwrap(), Some(from.canonicalize().unwrap()));
        let write = |name: &str, text: &str, at| {
            std::fs::write(from.join(name), text).unwrap();
            std::fs::File::open(from.join(name)).unwrap().set_modified(at).unwrap();
        };
        let now = std::fs::metadata(&data).unwrap().modified().unwrap() + Duration::from_secs(3600);
        let (uid, long_ago) = (std::fs::metadata(&data).unwrap().uid(), now - Duration::from_secs(7200));
        for (name, at) in
            [("old", long_ago), ("recycled", long_ago), ("current", now), ("archive_status/old.ready", now)]
        {
            write(name, "first", at);
        }
        copy(&from, &to, uid).unwrap();
        let inode = |name: &str| std::fs::metadata(to.join(name)).unwrap().ino();
        let (before, _kept_open) = (inode("old"), std::fs::File::open(to.join("old")).unwrap());

        write("current", "later", now);
        std::fs::remove_file(from.join("recycled")).unwrap();
        std::fs::rename(from.join("archive_status/old.ready"), from.join("archive_status/old.done")).unwrap();
        copy(&from, &to, uid).unwrap();
        assert_eq!((inode("old"), std::fs::read_to_string(to.join("current")).unwrap()), (before, "later".to_string()));
        let exists =
            ["recycled", "archive_status/old.ready", "archive_status/old.done"].map(|name| to.join(name).exists());
        assert_eq!(exists, [false, false, true]);
        assert!(copy(&from, &folder.path().join("other"), uid + 1).is_err());
        let mount_point = tempfile::tempdir().unwrap();
        assert!(copy(mount_point.path(), &to, uid).is_err() && to.join("old").exists());
    }
}
