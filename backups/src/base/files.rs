//! The files of a data directory that belong into a backup (Postgres manual, "Backing Up the Data Directory").

use crate::error::{Error, Result};
use crate::wal::touched::Relation;
use pgstead_nofollow::{Files, Kind};
use pgstead_types::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::Path;

/// Folders that are restored empty.
const EMPTIED: [&str; 7] =
    ["pg_replslot", "pg_dynshmem", "pg_notify", "pg_serial", "pg_snapshots", "pg_stat_tmp", "pg_subtrans"];
/// These belong to one running server or an earlier copy, or the restore makes them.
const LEFT_OUT: [&str; 12] = [
    "pg_wal",
    "global/pg_control",
    "postmaster.pid",
    "postmaster.opts",
    "standby.signal",
    "recovery.signal",
    "backup_label",
    "backup_label.old",
    "backup_manifest",
    "tablespace_map",
    "pgstead.restoring",
    "pgstead.restoring.new",
];
/// Of one file of a relation.
const BLOCKS_PER_FILE: u64 = 131_072;

/// The most files and folders of a backup. A microVM could invent them without end.
const ENTRIES_MAX: usize = 20_000_000;
/// The work of a backup is listed in memory beforehand, and a sparse file can claim any size.
const TOTAL_MAX: Bytes = Bytes(256 << 40);

/// A data directory, and the way to its files.
#[derive(Clone, Copy)]
pub struct Root<'a> {
    pub files: &'a dyn Files,
    pub path: &'a Path,
}

/// `None` for what Postgres has removed meanwhile; replay removes it too. A data directory that is gone as a whole is an error.
pub fn unless_removed<T>(root: Root<'_>, path: &str, read: io::Result<T>) -> Result<Option<T>> {
    match read {
        Err(error) if error.kind() == ErrorKind::NotFound && root.files.kind(&root.path.join("PG_VERSION")).is_ok() => {
            Ok(None)
        }
        read => read.map(Some).map_err(Error::file("read", &root.path.join(path))),
    }
}

/// Whether the control file says that pages have no checksums. Other layouts than those of Postgres 15 to 18 count as having them.
pub fn lacks_checksums(root: Root<'_>) -> Result<bool> {
    let (path, mut bytes) = (root.path.join("global/pg_control"), [0; 256]);
    root.files.open(&path).and_then(|file| file.fill(&mut bytes, 0)).map_err(Error::file("read", &path))?;
    // The fields `pg_control_version` and `data_checksum_version`. A running Postgres changes neither.
    let [layout, checksums] = [8, 252].map(|at| u32::from_le_bytes(bytes.as_chunks::<4>().0[at / 4]));
    Ok([1300, 1700, 1800].contains(&layout) && checksums == 0)
}

/// The rest of a path from the database's folder on, also in a tablespace: `5/16384` for `pg_tblspc/16400/PG_15_202209061/5/16384`.
fn in_database(path: &str) -> Option<&str> {
    path.strip_prefix("base/").or_else(|| path.strip_prefix("pg_tblspc/")?.splitn(3, '/').nth(2))
}

/// A file such as `base/5/16384_vm.2`: its path without fork and number, its fork, and its number.
fn relation(path: &str) -> Option<(&str, &str, u32)> {
    let name = path.strip_prefix("global/").or_else(|| Some(in_database(path)?.split_once('/')?.1))?;
    let (stem, number) = name.split_once('.').unwrap_or((name, "0"));
    let (node, fork) = stem.split_once('_').unwrap_or((stem, ""));
    node.parse::<u32>().ok()?;
    Some((&path[..path.len() - name.len() + node.len()], fork, number.parse().ok()?))
}

/// The first block of a file whose checksums are checked. A crash may tear the free space map, and Postgres repairs it.
pub fn first_block(path: &str) -> Option<u64> {
    relation(path)
        .filter(|(_, fork, _)| ["", "vm", "init"].contains(fork))
        .map(|(.., number)| u64::from(number) * BLOCKS_PER_FILE)
}

pub fn is_visibility_map(path: &str) -> bool {
    relation(path).is_some_and(|(_, fork, _)| fork == "vm")
}

/// `None` for all but a main fork. The WAL does not name every change of the free space map and the visibility map.
pub fn logged_relation(path: &str) -> Option<Relation> {
    let (folder, file) = relation(path).filter(|(_, fork, _)| fork.is_empty())?.0.rsplit_once('/')?;
    let database = if folder == "global" { 0 } else { in_database(folder)?.parse().ok()? };
    Some(Relation { database, file: file.parse().ok()? })
}

fn is_temporary(folder: &str, name: &str) -> bool {
    let backend = name.strip_prefix('t').and_then(|rest| rest.split_once('_'));
    let is_table = in_database(folder).is_some() && backend.is_some_and(|(number, _)| number.parse::<u32>().is_ok());
    is_table || name.starts_with("pgsql_tmp") || name.starts_with("pg_internal.init")
}

/// Paths are relative to the data directory.
#[derive(Default, Serialize, Deserialize)]
pub struct Found {
    pub folders: Vec<String>,
    pub files: Vec<(String, Bytes)>,
}

pub fn find(root: Root<'_>) -> Result<Found> {
    let (mut found, mut queue) = (Found::default(), vec![String::new()]);
    while let Some(folder) = queue.pop() {
        if found.files.len() + found.folders.len() > ENTRIES_MAX {
            return Err(Error::Refused(format!(
                "the data directory has too many files; expected at most {ENTRIES_MAX}"
            )));
        }
        let directory = root.path.join(&folder);
        for (name, kind) in unless_removed(root, &folder, root.files.list(&directory))?.unwrap_or_default() {
            let refused = |why| {
                Error::Refused(format!(
                    "{} {why}; a backup takes only plain files and folders, and no tablespaces outside of the volume",
                    directory.join(&name).display()
                ))
            };
            let name = name.to_str().ok_or_else(|| refused("has a name that is not UTF-8"))?;
            let path = format!("{folder}{name}");
            if LEFT_OUT.contains(&path.as_str()) || is_temporary(&folder, name) {
                continue;
            }
            match kind {
                Kind::File { bytes } => found.files.push((path, Bytes(bytes))),
                Kind::Directory => {
                    queue.extend((!EMPTIED.contains(&path.as_str())).then(|| format!("{path}/")));
                    found.folders.push(path);
                }
                Kind::Other => return Err(refused("is a link or a special file")),
            }
        }
    }
    if found.files.iter().fold(0, |sum, (_, size)| size.0.saturating_add(sum)) > TOTAL_MAX.0 {
        return Err(Error::Refused(format!("the data directory is too large; expected at most {TOTAL_MAX}")));
    }
    // Recovery empties unlogged tables. Only they have an init fork.
    let relations = found.files.iter().filter_map(|(path, _)| relation(path));
    let unlogged: BTreeSet<String> =
        relations.filter(|(_, fork, _)| *fork == "init").map(|(node, ..)| node.to_string()).collect();
    found
        .files
        .retain(|(path, _)| relation(path).is_none_or(|(node, fork, _)| fork == "init" || !unlogged.contains(node)));
    Ok(found)
}
