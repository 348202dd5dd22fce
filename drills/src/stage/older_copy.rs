//! A snapshot of all files of a throwaway node: its data directory and its pool.

use crate::host::processes::Stopped;
use pgstead_proc::Stat;
use pgstead_types::WallTime;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};

/// The kernel stamps files with a clock that lags by up to a tick. Some file systems keep only seconds.
const STAMP_MARGIN_MS: i64 = 1000;

pub struct OlderCopy {
    home: PathBuf,
    copy: tempfile::TempDir,
    taken: WallTime,
}

impl OlderCopy {
    /// The node stands still only while the files that changed during a first pass are copied again. The copy is then as after a power cut.
    pub fn take(home: PathBuf, within: &Path, processes: impl FnMut() -> io::Result<Vec<Stat>>) -> io::Result<Self> {
        let (copy, begun) = (tempfile::tempdir_in(within)?, WallTime::now());
        mirror(&home, copy.path(), &|_, _| true)?;
        let (_stopped, taken) = (Stopped::all(processes)?, WallTime::now());
        mirror(&home, copy.path(), &|source, _| has_changed(source, begun))?;
        Ok(Self { home, copy, taken })
    }

    /// The node must be down.
    pub fn put_back(self) -> io::Result<()> {
        mirror(self.copy.path(), &self.home, &|_, present| has_changed(present, self.taken))
    }
}

fn has_changed(file: &Metadata, since: WallTime) -> bool {
    file.ctime() * 1000 + file.ctime_nsec() / 1_000_000 + STAMP_MARGIN_MS >= since.0
}

/// Logs are the evidence of a failed drill. The daemon's lock keeps a killed node down.
fn is_spared(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending == "log") || path.ends_with("d/lock")
}

/// A running node removes files at any time.
fn unless_gone(done: io::Result<()>) -> io::Result<()> {
    done.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Makes the directory `to` like `from`. A file that is in both is copied if `differs` says so of the two.
fn mirror(from: &Path, to: &Path, differs: &dyn Fn(&Metadata, &Metadata) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(to)? {
        let entry = entry?;
        let (path, kind) = (entry.path(), entry.file_type()?);
        let source = from.join(entry.file_name()).symlink_metadata();
        if !is_spared(&path) && (kind.is_symlink() || !source.is_ok_and(|source| source.file_type() == kind)) {
            if kind.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }?;
        }
    }
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if !is_spared(&entry.path()) {
            unless_gone(mirror_entry(&entry.path(), &to.join(entry.file_name()), differs))?;
        }
    }
    Ok(())
}

fn mirror_entry(from: &Path, to: &Path, differs: &dyn Fn(&Metadata, &Metadata) -> bool) -> io::Result<()> {
    let (source, present) = (from.symlink_metadata()?, to.symlink_metadata().ok());
    if source.is_symlink() {
        symlink(fs::read_link(from)?, to)?;
        return lchown(to, Some(source.uid()), Some(source.gid()));
    } else if source.is_dir() {
        fs::create_dir_all(to)?;
        mirror(from, to, differs)?;
    } else if source.is_file() && present.is_none_or(|present| differs(&source, &present)) {
        io::copy(&mut File::open(from)?, &mut File::create(to)?)?;
    } else {
        return Ok(());
    }
    lchown(to, Some(source.uid()), Some(source.gid()))?;
    fs::set_permissions(to, source.permissions())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn every_file_goes_back_except_logs() {
        let (home, within) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let at = |name: &str| home.path().join(name);
        fs::create_dir(at("pool")).unwrap();
        for name in ["changed", "pool/removed", "daemon.log"] {
            fs::write(at(name), "old").unwrap();
        }
        fs::set_permissions(at("pool"), fs::Permissions::from_mode(0o700)).unwrap();
        symlink("changed", at("link")).unwrap();
        let copy = OlderCopy::take(home.path().into(), within.path(), || Ok(Vec::new())).unwrap();
        for name in ["changed", "added", "daemon.log"] {
            fs::write(at(name), "new").unwrap();
        }
        fs::remove_dir_all(at("pool")).unwrap();
        copy.put_back().unwrap();
        let read = |name| fs::read_to_string(at(name)).unwrap_or_default();
        assert_eq!(
            ["changed", "link", "pool/removed", "added", "daemon.log"].map(read),
            ["old", "old", "old", "", "new"]
        );
        assert_eq!(at("pool").metadata().unwrap().mode() & 0o777, 0o700);
        assert_eq!(fs::read_dir(within.path()).unwrap().count(), 0);
    }
}
