//! Folds tablespaces into a stopped Postgres' data directory, and back out. It only renames (`docs/decisions/0145-data-as-it-comes.md`).
//!
//! A linked tablespace is `pg_tblspc/<oid> -> <location>`, and has its files in `<location>/PG_<major>_<catalog version>`. A folded one is
//! what Postgres calls in-place: `pg_tblspc/<oid>` is a directory. The catalogs and the WAL of its tables are the same for both.

use crate::atomic_files;
use crate::user::RunAs;
use pgstead_nofollow as fs;
use rustix::fs::{AtFlags, StatxFlags, statx};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

pub(crate) const PG_TBLSPC: &str = "pg_tblspc";
/// Without this setting, recovery panics at a directory in `pg_tblspc`.
pub(crate) const ALLOW_IN_PLACE: &str = "allow_in_place_tablespaces";

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Tablespace {
    pub oid: u32,
    /// Where its link leads while it is not folded.
    pub location: PathBuf,
}

/// The entries of `pg_tblspc` that are named like a tablespace.
fn entries(data_dir: &Path) -> io::Result<Vec<(u32, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(data_dir.join(PG_TBLSPC))? {
        let entry = entry?;
        found.extend(entry.file_name().to_str().and_then(|name| name.parse().ok()).map(|oid: u32| (oid, entry.path())));
    }
    found.sort();
    Ok(found)
}

fn is_link(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_symlink())
}

/// The tablespaces that are not folded. Postgres may be running.
pub fn linked(data_dir: &Path) -> io::Result<Vec<Tablespace>> {
    let of_link = |(oid, link): (u32, PathBuf)| {
        let location = data_dir.join(PG_TBLSPC).join(fs::read_link(link)?);
        Ok(Tablespace { oid, location: fs::resolve_trusted(&location) })
    };
    entries(data_dir)?.into_iter().filter(|(_, path)| is_link(path)).map(of_link).collect()
}

/// The ids of the folded tablespaces. The replay of a `DROP TABLESPACE` may leave an empty directory, which does not count.
pub(crate) fn folded(data_dir: &Path) -> io::Result<Vec<u32>> {
    let mut found = Vec::new();
    for (oid, path) in entries(data_dir)? {
        if !is_link(&path) && !own_directories(data_dir, &path)?.is_empty() {
            found.push(oid);
        }
    }
    Ok(found)
}

/// Removes those empty directories. `pg_checksums` fails at one. Postgres must be down.
pub(crate) fn remove_dropped(data_dir: &Path) -> io::Result<()> {
    for (_, path) in entries(data_dir)? {
        if !is_link(&path) && fs::read_dir(&path)?.next().is_none() {
            allow_changes(data_dir)?;
            atomic_files::remove_directory(&path)?;
        }
    }
    Ok(())
}

/// The directories within `location` that belong to this data directory. Other major versions may share a location.
fn own_directories(data_dir: &Path, location: &Path) -> io::Result<Vec<OsString>> {
    let entries = match fs::read_dir(location) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let prefix = format!("PG_{}_", fs::read_to_string(data_dir.join("PG_VERSION"))?.trim());
    let (owner, mut names) = (owner_of(data_dir)?, Vec::new());
    for entry in entries {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(|name| name.starts_with(&prefix)) {
            let found = entry.metadata()?;
            names.extend((found.is_dir() && found.uid() == owner.uid).then(|| entry.file_name()));
        }
    }
    Ok(names)
}

fn owner_of(data_dir: &Path) -> io::Result<RunAs> {
    fs::metadata(data_dir).map(|found| RunAs { uid: found.uid(), gid: found.gid() })
}

/// A rename needs the same device and the same mount. Kernels before 5.8 do not tell the mount.
fn mount_of(directory: &Path) -> io::Result<(u64, Option<u64>)> {
    let directory = fs::open_dir(directory)?;
    let mount = statx(&directory, "", AtFlags::EMPTY_PATH, StatxFlags::MNT_ID).ok().map(|found| found.stx_mnt_id);
    Ok((directory.metadata()?.dev(), mount))
}

fn identity_of(directory: &Path) -> Option<(u64, u64)> {
    fs::metadata(directory).ok().map(|found| (found.dev(), found.ino()))
}

fn without_files(Tablespace { oid, location }: &Tablespace) -> String {
    format!("the tablespace with the oid {oid} has no files of this Postgres in {}", location.display())
}

/// Each reason why [`fold`] would fail, with its remedy. Postgres may be running.
pub fn obstacles(data_dir: &Path) -> io::Result<Vec<(String, String)>> {
    let mut found = Vec::new();
    for tablespace in linked(data_dir)? {
        let Tablespace { oid, location } = &tablespace;
        let Some(name) = own_directories(data_dir, location)?.pop() else {
            found.push((without_files(&tablespace), "mount its file system, or drop the tablespace".to_string()));
            continue;
        };
        let home = mount_of(data_dir)?;
        let why = if mount_of(location)? != home || mount_of(&location.join(name))? != home {
            "on another file system than the data directory, and an adoption copies no data"
        } else if location.ancestors().any(|above| identity_of(above) == identity_of(data_dir)) {
            "a path through the data directory, which an adoption renames"
        } else {
            continue;
        };
        let problem = format!("the tablespace with the oid {oid} is in {}, {why}", location.display());
        let remedy = "use `pgstead cluster import`, which copies it into the volume, or move its contents to pg_default and drop it";
        found.push((problem, remedy.to_string()));
    }
    Ok(found)
}

fn move_all(names: &[OsString], from: &Path, to: &Path) -> io::Result<()> {
    names.iter().try_for_each(|name| fs::rename(from.join(name), to.join(name)))?;
    fs::open_dir(to)?.sync_all()?;
    fs::open_dir(from)?.sync_all()
}

/// Moves the tablespaces into the data directory. Repeat an interrupted call with the same list: the links may be gone by then.
pub fn fold(data_dir: &Path, all: &[Tablespace]) -> io::Result<()> {
    allow_changes(data_dir)?;
    for tablespace in all {
        let place = data_dir.join(PG_TBLSPC).join(tablespace.oid.to_string());
        let names = own_directories(data_dir, &tablespace.location)?;
        match (names.is_empty(), is_link(&place)) {
            (true, true) => return Err(io::Error::other(without_files(tablespace))),
            (true, false) => continue,
            (false, true) => fs::remove_file(&place)?,
            (false, false) => {}
        }
        atomic_files::ensure_directory(&place, owner_of(data_dir)?)?;
        atomic_files::sync_parent(&place)?;
        move_all(&names, &tablespace.location, &place)?;
    }
    Ok(())
}

/// Takes [`fold`] back, also an interrupted one, and can be repeated. It skips a tablespace that was dropped meanwhile.
pub fn unfold(data_dir: &Path, all: &[Tablespace]) -> io::Result<()> {
    allow_changes(data_dir)?;
    for Tablespace { oid, location } in all {
        let place = data_dir.join(PG_TBLSPC).join(oid.to_string());
        if is_link(&place) {
            continue;
        }
        let names = own_directories(data_dir, &place)?;
        if !names.is_empty() {
            if !fs::exists(location) {
                atomic_files::ensure_directory(location, owner_of(data_dir)?)?;
                atomic_files::sync_parent(location)?;
            }
            move_all(&names, &place, location)?;
        }
        if fs::exists(&place) && fs::read_dir(&place)?.next().is_some() {
            return Err(io::Error::other(format!(
                "{} has files that are not Postgres'; move them away",
                place.display()
            )));
        }
        atomic_files::remove_directory(&place)?;
        if !own_directories(data_dir, location)?.is_empty() {
            fs::symlink(location, &place)?;
        }
        atomic_files::sync_parent(&place)?;
    }
    Ok(())
}

/// A replayed `CREATE TABLESPACE` would link to the source's own directory, and this Postgres would then write into the source's tables.
/// Without the right to create that link, replay stops at the record.
pub(crate) fn forbid_changes(data_dir: &Path) -> io::Result<()> {
    atomic_files::set_writable(&data_dir.join(PG_TBLSPC), false)
}

pub(crate) fn allow_changes(data_dir: &Path) -> io::Result<()> {
    atomic_files::set_writable(&data_dir.join(PG_TBLSPC), true)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "PG_15_202209061/5/16385";

    /// A data directory with one linked tablespace, whose location another major version shares.
    fn example(data_dir: &Path, location: &Path) -> Vec<Tablespace> {
        for directory in
            [data_dir.join(PG_TBLSPC), location.join("PG_15_202209061/5"), location.join("PG_14_202107181")]
        {
            std::fs::create_dir_all(directory).unwrap();
        }
        std::fs::write(data_dir.join("PG_VERSION"), "15\n").unwrap();
        std::fs::write(location.join(TABLE), "rows").unwrap();
        fs::symlink(location, data_dir.join("pg_tblspc/16384")).unwrap();
        linked(data_dir).unwrap()
    }

    #[test]
    fn a_fold_can_be_finished_or_taken_back_after_each_of_its_steps() {
        for (steps, goes_back) in (0..4).flat_map(|steps| [(steps, false), (steps, true)]) {
            let top = tempfile::tempdir().unwrap();
            let (data_dir, location) = (top.path().join("data"), top.path().join("fast"));
            let (all, place) = (example(&data_dir, &location), data_dir.join("pg_tblspc/16384"));
            assert!(obstacles(&data_dir).unwrap().is_empty());
            match steps {
                0 => {}
                1 => fs::remove_file(&place).unwrap(),
                2 => fs::remove_file(&place).and_then(|()| fs::create_dir(&place)).unwrap(),
                _ => fold(&data_dir, &all).and_then(|()| forbid_changes(&data_dir)).unwrap(),
            }
            let finish = if goes_back { unfold } else { fold };
            finish(&data_dir, &all).and_then(|()| finish(&data_dir, &all)).unwrap();
            fs::create_dir(data_dir.join("pg_tblspc/7")).and_then(|()| remove_dropped(&data_dir)).unwrap();
            assert!(!data_dir.join("pg_tblspc/7").exists());
            assert_eq!(std::fs::read(place.join(TABLE)).unwrap(), b"rows");
            assert_eq!((is_link(&place), location.join(TABLE).exists()), (goes_back, goes_back));
            assert_eq!(folded(&data_dir).unwrap().is_empty(), goes_back);
            assert!(location.join("PG_14_202107181").exists());
        }
    }

    #[test]
    fn a_tablespace_that_cannot_be_renamed_is_named() {
        let (top, elsewhere) = (tempfile::tempdir_in("/var/tmp").unwrap(), tempfile::tempdir_in("/dev/shm").unwrap());
        let all = example(top.path(), elsewhere.path());
        let (problem, remedy) = obstacles(top.path()).unwrap().remove(0);
        assert!(problem.contains("another file system") && remedy.contains("cluster import"), "{problem}");
        drop(elsewhere);
        assert!(obstacles(top.path()).unwrap()[0].0.contains("has no files"));
        assert!(fold(top.path(), &all).is_err() && is_link(&top.path().join("pg_tblspc/16384")));
        let data_dir = top.path().join("data");
        example(&data_dir, &data_dir.join("fast"));
        assert!(obstacles(&data_dir).unwrap()[0].0.contains("through the data directory"));
    }
}
