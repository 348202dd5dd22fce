//! Keeps copies of this host's Postgres installations, because a package upgrade overwrites the previous minor version.
//!
//! A copy repeats the installation's absolute paths below `installations/<version>/root`. Postgres finds its files relative to its programs.

use super::command;
use super::files::{Layout, ensure_dir, read_json, write_json};
use anyhow::{Context, ensure};
use pgstead_api::system_paths::red_hat_directories;
use pgstead_replication::{PostgresPrograms, Program};
use pgstead_types::record::minor_version::version_numbers;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::{fs, io};

/// The newest copies of each major version that stay although no cluster names them. Members may still run these versions.
const SPARE_COPIES: usize = 4;
/// An installation that shares its libraries with all other programs of the host is not copied.
const COPY_BYTES_MAX: u64 = 512 << 20;
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;
const NOTE: &str = "copied.json";

/// An installation as it was at one time. Packages replace files by renaming them, which changes the times of the directories.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Installation {
    version: String,
    bin: PathBuf,
    share: PathBuf,
    library: PathBuf,
    modified: Vec<(i64, i64)>,
}

impl Installation {
    fn read(bin: &Path) -> anyhow::Result<Self> {
        let (share, library) = command::postgres_directories(bin).context("pg_config does not run")?;
        let mut found = Self { version: String::new(), bin: bin.canonicalize()?, share, library, modified: Vec::new() };
        found.modified = found.read_times(bin);
        found.version = version_in(bin).context("`postgres --version` prints no version")?;
        Ok(found)
    }

    fn read_times(&self, bin: &Path) -> Vec<(i64, i64)> {
        let server = PostgresPrograms::new(bin, None).file_of(Program::Postgres);
        let paths = [server.as_path(), bin, &self.library, &self.share.join("extension")];
        paths.iter().filter_map(|path| fs::metadata(path).ok()).map(|file| (file.mtime(), file.mtime_nsec())).collect()
    }
}

fn version_in(bin: &Path) -> Option<String> {
    command::postgres_version(bin).ok().map(|(_, version)| version).filter(|version| version_numbers(version).is_some())
}

/// The minor versions of one major version on a host.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct HostVersions {
    /// `None` if the installed `postgres` does not run.
    pub installed: Option<String>,
    pub kept: BTreeSet<String>,
}

/// The directory with the programs of a kept version, if this host has the copy.
pub fn programs_of(layout: &Layout, version: &str) -> Option<PathBuf> {
    let copy = layout.kept_postgres().join(version);
    Some(inside(&copy, &read_json::<Installation>(&copy.join(NOTE)).ok()??.bin))
}

/// Whether this host keeps a copy of the installation in `bin`, as it does for those that its members use.
pub fn has_copy_of(layout: &Layout, bin: &Path) -> bool {
    let copies = fs::read_dir(layout.kept_postgres()).into_iter().flatten().flatten();
    let mut notes = copies.filter_map(|copy| read_json::<Installation>(&copy.path().join(NOTE)).ok()?);
    notes.any(|copied| bin.canonicalize().is_ok_and(|bin| bin == copied.bin))
}

fn inside(copy: &Path, path: &Path) -> PathBuf {
    copy.join("root").join(path.strip_prefix("/").unwrap_or(path))
}

/// All methods block.
#[derive(Clone)]
pub struct KeptPostgres {
    layout: Layout,
    installed: Arc<BTreeMap<u16, PathBuf>>,
    /// Each installation at the last look. The lock allows one copy at a time.
    seen: Arc<Mutex<BTreeMap<u16, Installation>>>,
}

impl KeptPostgres {
    pub fn new(layout: &Layout, installed: &BTreeMap<u16, PathBuf>) -> Self {
        Self { layout: layout.clone(), installed: Arc::new(installed.clone()), seen: Arc::default() }
    }

    pub fn versions(&self, major: u16) -> HostVersions {
        let _no_copy_runs = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let runs = |version: &String| {
            programs_of(&self.layout, version).and_then(|bin| version_in(&bin)).as_ref() == Some(version)
        };
        HostVersions {
            installed: self.installed.get(&major).and_then(|bin| version_in(bin)),
            kept: self.copies(major).into_values().filter(runs).collect(),
        }
    }

    fn copies(&self, major: u16) -> BTreeMap<(u16, u16), String> {
        let entries = fs::read_dir(self.layout.kept_postgres()).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        names.filter_map(|name| Some((version_numbers(&name).filter(|found| found.0 == major)?, name))).collect()
    }

    /// Copies the installed version unless its copy is current, and removes old copies. The `needed` copies are never touched.
    pub fn ensure_copy(&self, major: u16, needed: &BTreeSet<String>) -> anyhow::Result<()> {
        let Some(bin) = self.installed.get(&major) else { return Ok(()) };
        if self.would_take_memory(bin)? {
            return Ok(());
        }
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let settled = seen.get(&major).filter(|last| last.read_times(bin) == last.modified).cloned();
        let found = settled.clone().map_or_else(|| Installation::read(bin), Ok)?;
        seen.insert(major, found.clone());
        let copy = self.layout.kept_postgres().join(&found.version);
        // A copy is renewed for new extensions, but only after a quiet time: a package upgrade may be half done.
        let stays = |copied: Installation| copied == found || settled.is_none() || needed.contains(&found.version);
        if read_json(&copy.join(NOTE)).ok().flatten().is_some_and(stays) {
            return Ok(());
        }
        let draft = self.layout.kept_postgres().join("draft");
        let made = remove(&draft).and_then(|()| self.write_copy(&found, &draft)).and_then(|()| {
            remove(&copy)?;
            Ok(fs::rename(&draft, &copy)?)
        });
        remove(&draft).and(made)?;
        let old = self.copies(major).into_values().rev().skip(SPARE_COPIES);
        old.filter(|version| !needed.contains(version) && *version != found.version)
            .try_for_each(|version| remove(&self.layout.kept_postgres().join(version)))
    }

    /// A node on tmpfs is a throwaway, whose memory must not hold a copy of files on disk.
    fn would_take_memory(&self, bin: &Path) -> io::Result<bool> {
        let is_in_memory = |path: &Path| rustix::fs::statfs(path).map(|found| found.f_type == TMPFS_MAGIC);
        Ok(is_in_memory(&self.layout.run())? && !is_in_memory(bin)?)
    }

    fn write_copy(&self, found: &Installation, draft: &Path) -> anyhow::Result<()> {
        let (root, disk) = (self.layout.kept_postgres(), rustix::fs::statvfs(self.layout.run())?);
        // The same disk holds the record and the members' promises.
        let mut room = COPY_BYTES_MAX.min(disk.f_bavail.saturating_mul(disk.f_frsize) / 4);
        for from in [&found.bin, &found.share, &found.library] {
            let to = inside(draft, from);
            to.ancestors().take_while(|path| path.starts_with(&root)).try_for_each(|path| ensure_dir(path, 0o755))?;
            // Red Hat's own programs are among all others in `/usr/bin`.
            let is_shared = *from == found.bin && red_hat_directories(from).is_some();
            let is_wanted =
                |name: &str| !is_shared || name.starts_with("pg_") || ["initdb", "postgres", "psql"].contains(&name);
            copy_tree(from, &to, &is_wanted, &mut room).with_context(|| format!("cannot copy {}", from.display()))?;
        }
        ensure!(found.read_times(&found.bin) == found.modified, "the installation has changed during the copy");
        Ok(write_json(&draft.join(NOTE), found)?)
    }
}

fn remove(copy: &Path) -> anyhow::Result<()> {
    // The note goes first, so that a half-removed copy is never used.
    super::files::ensure_removed(&copy.join(NOTE))?;
    match fs::remove_dir_all(copy) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

fn copy_tree(from: &Path, to: &Path, is_wanted: &dyn Fn(&str) -> bool, room: &mut u64) -> anyhow::Result<()> {
    ensure_dir(to, 0o755)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if !is_wanted(&entry.file_name().to_string_lossy()) {
            continue;
        }
        let (file, target) = (entry.metadata()?, to.join(entry.file_name()));
        // `bitcode` is half of an installation, and serves only the inlining of JIT. Files that are not public stay out too.
        if ["bitcode", "man", "doc"].iter().any(|name| entry.file_name() == *name) || file.mode() & 0o004 == 0 {
            continue;
        }
        if file.is_dir() {
            copy_tree(&entry.path(), &target, is_wanted, room)?;
        } else if file.is_symlink() && !target.is_symlink() {
            std::os::unix::fs::symlink(fs::read_link(entry.path())?, &target)?;
        } else if file.is_file() {
            *room = room.checked_sub(file.len()).context("it is too large for the free space in data_dir")?;
            let mut copy = fs::File::create(&target)?;
            io::copy(&mut fs::File::open(entry.path())?, &mut copy)?;
            copy.set_permissions(fs::Permissions::from_mode(file.mode() & 0o755))?;
            copy.sync_all()?;
        }
    }
    Ok(fs::File::open(to)?.sync_all()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn red_hats_own_server_is_kept_without_the_other_programs_of_the_host() {
        let root = tempfile::tempdir().unwrap();
        let (usr, layout) = (root.path().join("usr"), Layout::new(&root.path().join("node")));
        layout.ensure().unwrap();
        for file in ["bin/pg_rewind", "bin/vi", "lib64/pgsql/plpgsql.so", "share/pgsql/extension/hstore.control"] {
            fs::create_dir_all(usr.join(file).parent().unwrap()).unwrap();
            fs::write(usr.join(file), "").unwrap();
        }
        let mut packaged = pgstead_api::system_paths::packaged_postgres().into_iter();
        let (bin, (major, version)) =
            packaged.find_map(|bin| Some((bin.clone(), command::postgres_version(&bin).ok()?))).unwrap();
        std::os::unix::fs::symlink(bin.join("postgres"), usr.join("bin/postgres")).unwrap();

        let kept = KeptPostgres::new(&layout, &[(major, usr.join("bin"))].into());
        kept.ensure_copy(major, &BTreeSet::new()).unwrap();
        assert_eq!(kept.versions(major).kept, [version.clone()].into());
        let copy = programs_of(&layout, &version).unwrap();
        let has = ["pg_rewind", "../share/pgsql/extension/hstore.control", "vi"].map(|file| copy.join(file).exists());
        assert_eq!(has, [true, true, false]);
        assert_eq!([usr.join("bin"), bin].map(|bin| has_copy_of(&layout, &bin)), [true, false]);
    }
}
