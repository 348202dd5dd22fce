//! Lists a data directory, and tells the relations that `pg_upgrade` has linked from the files that it has written. Since Postgres 15 a
//! linked file has the same path in both data directories, apart from the version's directory in a tablespace.

use crate::instance::disk::sync::sync_all;
use pgstead_nofollow as fs;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct FileSeen {
    inode: u64,
    pub bytes: u64,
    modified: (i64, i64),
}

/// Paths relative to the data directory. A directory comes before its subdirectories.
#[derive(Default)]
pub(super) struct Listing {
    pub directories: Vec<String>,
    pub files: BTreeMap<String, FileSeen>,
}

/// Splits `pg_tblspc/16400/PG_15_202209061/5/16384` into `16400` and `5/16384`.
fn in_tablespace(path: &str) -> Option<(&str, &str)> {
    let (oid, rest) = path.strip_prefix("pg_tblspc/")?.split_once('/')?;
    Some((oid, rest.split_once('/')?.1))
}

/// The path of a relation's first file, for any of its forks and segments: `base/5/16384` for `base/5/16384_vm.1`.
pub(super) fn relation_of(path: &str) -> Option<&str> {
    let (_, name) = path.strip_prefix("base/").or_else(|| Some(in_tablespace(path)?.1))?.split_once('/')?;
    let suffix = name.trim_start_matches(|letter: char| letter.is_ascii_digit());
    (suffix.len() < name.len()).then(|| &path[..path.len() - suffix.len()])
}

impl Listing {
    pub fn of(data_dir: &Path) -> io::Result<Self> {
        let mut listing = Self::default();
        let mut unread = vec![String::new()];
        while let Some(prefix) = unread.pop() {
            for entry in fs::read_dir(data_dir.join(&prefix))? {
                let entry = entry?;
                let (path, found) = (format!("{prefix}{}", entry.file_name().to_string_lossy()), entry.metadata()?);
                if found.is_dir() || path == "pg_wal" {
                    unread.push(format!("{path}/"));
                    listing.directories.push(path);
                } else {
                    let modified = (found.mtime(), found.mtime_nsec());
                    listing.files.insert(path, FileSeen { inode: found.ino(), bytes: found.len(), modified });
                }
            }
        }
        Ok(listing)
    }

    /// Each file with its path, under the path that it has in the upgraded data directory.
    pub fn by_new_path(&self, new_directories: &[String]) -> BTreeMap<Cow<'_, str>, (&str, FileSeen)> {
        let version = new_directories.iter().find_map(|path| path.strip_prefix("pg_tblspc/")?.split('/').nth(1));
        let files = self.files.iter().map(|(path, file)| {
            let new = match in_tablespace(path).zip(version) {
                Some(((oid, rest), version)) => Cow::Owned(format!("pg_tblspc/{oid}/{version}/{rest}")),
                None => Cow::Borrowed(path.as_str()),
            };
            (new, (path.as_str(), *file))
        });
        files.collect()
    }

    /// Removes the logged relations that share a file with `old`, and returns them. Standbys have no files of unlogged relations, so those
    /// stay. The error is a file that has changed since `old` was listed.
    pub fn take_linked(&mut self, old: &Self) -> Result<BTreeSet<String>, String> {
        let old = old.by_new_path(&self.directories);
        let before = |path: &str| old.get(path).map(|(_, file)| *file);
        let is_shared = |path: &str, file: &FileSeen| before(path).is_some_and(|was| was.inode == file.inode);
        let shared =
            self.files.iter().filter(|(path, file)| is_shared(path, file)).filter_map(|(path, _)| relation_of(path));
        let linked: BTreeSet<String> = shared
            .filter(|relation| !self.files.contains_key(&format!("{relation}_init")))
            .map(str::to_string)
            .collect();
        let is_linked = |path: &str| relation_of(path).is_some_and(|relation| linked.contains(relation));
        if let Some((path, _)) = self.files.iter().find(|(path, file)| is_linked(path) && before(path) != Some(**file))
        {
            return Err(path.clone());
        }
        self.files.retain(|path, _| !is_linked(path));
        Ok(linked)
    }

    pub fn sync(&self, data_dir: &Path) -> io::Result<()> {
        sync_all(data_dir, &self.files.keys().collect::<Vec<_>>(), &self.directories)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing(files: &[(&str, u64, i64)]) -> Listing {
        let file = |&(name, inode, at): &(&str, u64, i64)| {
            (format!("base/5/{name}"), FileSeen { inode, bytes: 8192, modified: (at, 0) })
        };
        Listing { directories: Vec::new(), files: files.iter().map(file).collect() }
    }

    #[test]
    fn catalogs_and_unlogged_tables_stay_for_the_delta() {
        let old = listing(&[("1259", 1, 0), ("20000", 2, 0), ("20000.1", 3, 0), ("20000_vm", 4, 0), ("30000", 5, 0)]);
        let mut new = listing(&[
            ("1259", 9, 1),
            ("20000", 2, 0),
            ("20000.1", 3, 0),
            ("20000_vm", 4, 0),
            ("30000", 5, 1),
            ("30000_init", 8, 1),
        ]);
        assert_eq!(new.take_linked(&old), Ok(["base/5/20000".to_string()].into()));
        assert_eq!(new.files.keys().collect::<Vec<_>>(), ["base/5/1259", "base/5/30000", "base/5/30000_init"]);
    }

    #[test]
    fn a_table_in_a_tablespace_is_linked_into_the_new_versions_directory() {
        let of = |version: &str| Listing {
            directories: vec!["pg_tblspc/7".to_string(), format!("pg_tblspc/7/{version}")],
            files: [(format!("pg_tblspc/7/{version}/5/20000"), FileSeen { inode: 2, bytes: 0, modified: (0, 0) })]
                .into(),
        };
        assert_eq!(of("PG_17_2").take_linked(&of("PG_15_1")), Ok(["pg_tblspc/7/PG_17_2/5/20000".to_string()].into()));
    }

    #[test]
    fn a_write_or_a_new_segment_of_a_linked_table_is_found() {
        let old = listing(&[("20000", 2, 0)]);
        assert_eq!(listing(&[("20000", 2, 1)]).take_linked(&old), Err("base/5/20000".to_string()));
        assert_eq!(listing(&[("20000", 2, 0), ("20000.1", 7, 1)]).take_linked(&old), Err("base/5/20000.1".to_string()));
    }
}
