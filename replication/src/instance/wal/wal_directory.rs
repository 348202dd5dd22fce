//! Manages WAL on a separate file system. `pg_wal` is then a symlink, and each incarnation has its own directory there:
//! `<volume>/data/pgdata/pg_wal -> ../../wal/log/<incarnation>`.
//!
//! The symlink is relative, because a fork's volume has both file systems under another mount point. pgstead creates no other symlink that
//! leaves a data directory.

use super::timelines::number_of_segment;
use crate::atomic_files;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::control_data::ControlData;
use crate::instance::disk::directory_copy::{DirectoryCopy, Exclude};
use crate::instance::{InstanceConfig, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::{Bytes, Incarnation};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

const PG_WAL: &str = "pg_wal";

impl InstanceConfig {
    /// The directory on the WAL volume that `pg_wal` of `data_dir` links to. `None` if `pg_wal` is a real directory or links elsewhere.
    pub(crate) fn linked_wal_directory(&self, data_dir: &Path) -> io::Result<Option<PathBuf>> {
        let Some(wal_dir) = &self.wal_dir else { return Ok(None) };
        let target = match fs::read_link(data_dir.join(PG_WAL)) {
            Ok(target) => target,
            // `pg_wal` is a real directory, or does not exist.
            Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::NotFound) => return Ok(None),
            Err(error) => return Err(error),
        };
        let name = target.file_name().unwrap_or_default();
        let is_ours = !name.is_empty() && relative(data_dir, &wal_dir.join(name)).as_ref() == Some(&target);
        Ok(is_ours.then(|| wal_dir.join(name)))
    }

    /// Finds a symlink that leads from the data directory out of the volume: a tablespace, or WAL on another disk.
    pub(crate) fn link_out_of_volume(&self) -> io::Result<Option<PathBuf>> {
        let own = self.linked_wal_directory(&self.data_dir)?.map(|_| self.pg_wal());
        for directory in [self.data_dir.clone(), self.data_dir.join("pg_tblspc")] {
            for entry in fs::read_dir(&directory)? {
                let entry = entry?;
                if entry.file_type()?.is_symlink() && Some(entry.path()) != own {
                    return Ok(Some(entry.path()));
                }
            }
        }
        Ok(None)
    }

    /// The data directory and the previous data beside it, each paired with its directory on the WAL volume.
    fn wal_directories_in_use(&self) -> io::Result<Vec<(PathBuf, PathBuf)>> {
        let beside = self.data_dir.parent().unwrap_or(&self.data_dir);
        let mut used = Vec::new();
        for entry in fs::read_dir(beside)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                used.extend(self.linked_wal_directory(&entry.path())?.map(|wal| (entry.path(), wal)));
            }
        }
        Ok(used)
    }

    /// Removes the directories on the WAL volume that no data directory links to.
    pub(crate) fn remove_unused_wal(&self) -> io::Result<()> {
        let Some(wal_dir) = &self.wal_dir else { return Ok(()) };
        let used: BTreeSet<PathBuf> = self.wal_directories_in_use()?.into_iter().map(|(_, wal)| wal).collect();
        for entry in fs::read_dir(wal_dir)? {
            let entry = entry?;
            let is_wal_directory = entry.file_name().to_str().is_some_and(|name| incarnation_of(name).is_some());
            if is_wal_directory && entry.file_type()?.is_dir() && !used.contains(&entry.path()) {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }

    /// Chooses an unused path on the WAL volume for a new data directory. `initdb` or `pg_basebackup` creates the directory itself.
    pub(crate) fn new_wal_directory(&self) -> io::Result<Option<PathBuf>> {
        let Some(wal_dir) = &self.wal_dir else { return Ok(None) };
        self.remove_unused_wal()?;
        // A WAL directory named after this incarnation may exist, so a number is appended if needed. A rewind keeps the previous
        // incarnation's WAL directory, and a fork keeps its source's.
        let plain = self.incarnation.to_string();
        let numbered = (2..).map(|number| format!("{plain}-{number}"));
        let mut paths = std::iter::once(plain.clone()).chain(numbered).map(|name| wal_dir.join(name));
        Ok(paths.find(|path| !fs::exists(path)))
    }

    /// Makes the `pg_wal` symlink relative. `initdb` and `pg_basebackup` create an absolute one, which would be wrong in a fork.
    fn make_link_relative(&self) -> io::Result<()> {
        let Some(wal_dir) = &self.wal_dir else { return Ok(()) };
        let link = self.data_dir.join(PG_WAL);
        let made = fs::read_link(&link)?;
        let wal = wal_dir.join(made.file_name().unwrap_or_default());
        let target = relative(&self.data_dir, &wal)
            .ok_or_else(|| io::Error::other("its data and WAL have no common parent directory"))?;
        let new = self.data_dir.join("pg_wal.new");
        atomic_files::remove(&new)?;
        fs::symlink(target, &new)?;
        fs::rename(&new, &link)?;
        for directory in [&self.data_dir, wal_dir] {
            fs::open_dir(directory)?.sync_all()?;
        }
        Ok(())
    }
}

/// Replaces the `pg_wal` symlink with a real directory that holds a copy of the WAL. Returns false if there is not enough space.
fn replace_link_with_copy(data_dir: &Path, wal: &Path) -> io::Result<bool> {
    let (link, new) = (data_dir.join(PG_WAL), data_dir.join("pg_wal.new"));
    // Clean up after an interrupted attempt. `pg_wal.new` is a directory before the exchange, and the old symlink after it.
    match fs::symlink_metadata(&new) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(&new)?,
        Ok(_) => fs::remove_file(&new)?,
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    fs::create_dir(&new)?;
    let copy = DirectoryCopy::of(wal, Exclude::Nothing)?;
    let made = match copy.no_room(&new, Bytes(u64::MAX))? {
        Some(_) => Err(ErrorKind::StorageFull.into()),
        None => copy.run(wal, &new),
    };
    match made {
        Err(error) if error.kind() == ErrorKind::StorageFull => {
            fs::remove_dir_all(&new)?;
            return Ok(false);
        }
        made => made?,
    }
    fs::open_dir(&new)?.sync_all()?;
    fs::exchange(&new, &link)?;
    fs::open_dir(data_dir)?.sync_all()?;
    fs::remove_file(&new)?;
    fs::remove_dir_all(wal)?;
    Ok(true)
}

/// Parses the name of a WAL directory, which is `<incarnation>` or `<incarnation>-<number>`.
fn incarnation_of(name: &str) -> Option<Incarnation> {
    name.split('-').next()?.parse().ok()
}

/// The relative path from one directory to another. Both paths must be absolute, without symlinks and dots.
fn relative(from: &Path, to: &Path) -> Option<PathBuf> {
    let (from, to): (Vec<Component<'_>>, Vec<Component<'_>>) = (from.components().collect(), to.components().collect());
    let common = from.iter().zip(&to).take_while(|(a, b)| a == b).count();
    let up = from[common..].iter().map(|_| Component::ParentDir);
    // Return no relative path if the two paths share only the root directory, because they are then not on the same volume.
    (common > 1).then(|| up.chain(to[common..].iter().copied()).collect())
}

/// Makes room on the WAL volume, and returns the `--waldir` option for `initdb` and `pg_basebackup`. It is empty without a WAL volume.
pub(crate) async fn prepare_waldir_option(config: &InstanceConfig) -> Result<Vec<String>, InstanceError> {
    move_kept_wal_inside(config).await?;
    let config = config.clone();
    let path = config.wal_dir.clone().unwrap_or_default();
    let wal = on_disk("make room for the WAL in", &path, move || config.new_wal_directory()).await?;
    Ok(wal.map(|wal| format!("--waldir={}", wal.to_string_lossy())).into_iter().collect())
}

/// Moves the WAL of previous data into that data's own directory, keeping only the segments that its recovery needs. A full WAL volume
/// would leave no space for the new copy, and an operator who moves the directory then gets its WAL too.
async fn move_kept_wal_inside(config: &InstanceConfig) -> Result<(), InstanceError> {
    if config.wal_dir.is_none() {
        return Ok(());
    }
    let found = config.clone();
    let mut kept = on_disk("look beside", &config.data_dir, move || found.wal_directories_in_use()).await?;
    kept.retain(|(data_dir, _)| *data_dir != config.data_dir);
    for (data_dir, wal) in kept {
        let of_it = InstanceConfig { data_dir: data_dir.clone(), ..config.clone() };
        // Without a readable control file it is unknown which segments recovery needs, so leave all WAL of this data directory where it is.
        let Ok(control) = ControlData::read(&of_it).await else { continue };
        let first = control.redo.0 / control.segment_bytes;
        let path = data_dir.clone();
        let moved = on_disk("move its WAL to", &path, move || {
            for entry in fs::read_dir(&wal)? {
                let entry = entry?;
                let name = entry.file_name();
                let number = name.to_str().and_then(|name| number_of_segment(name, control.segment_bytes));
                if number.is_some_and(|number| number < first) {
                    fs::remove_file(entry.path())?;
                }
            }
            replace_link_with_copy(&data_dir, &wal)
        });
        if !moved.await? {
            tracing::warn!(data = %path.display(), "the WAL of the retained data was not moved: there is no room next to the data");
        }
    }
    Ok(())
}

/// Creates the WAL directory and the `pg_wal` symlink for an empty data directory, if the member has a WAL volume.
pub(crate) async fn link_wal_directory(config: &InstanceConfig) -> Result<(), InstanceError> {
    let config = config.clone();
    on_disk("link the WAL of", &config.data_dir.clone(), move || {
        let Some(wal) = config.new_wal_directory()? else { return Ok(()) };
        atomic_files::ensure_directory(&wal, config.owner())?;
        fs::symlink(wal, config.pg_wal())?;
        config.make_link_relative()
    })
    .await
}

/// Makes the `pg_wal` symlink relative after `initdb` or `pg_basebackup`. Call it before the data is marked as complete.
pub(crate) async fn finish_wal_link(config: &InstanceConfig) -> Result<(), InstanceError> {
    let config = config.clone();
    on_disk("link the WAL of", &config.data_dir.clone(), move || config.make_link_relative()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pg_wal_link_does_not_depend_on_the_mount_point() {
        let link = |volume: &str| {
            let volume = Path::new(volume);
            relative(&volume.join("data/pgdata"), &volume.join("wal/log/7_1")).unwrap()
        };
        assert_eq!(link("/srv/volumes/1"), Path::new("../../wal/log/7_1"));
        assert_eq!(link("/srv/volumes/1"), link("/mnt/2"));
        assert_eq!(relative(Path::new("/data/pgdata"), Path::new("/wal/log")), None);
    }

    #[test]
    fn a_wal_directory_is_named_after_an_incarnation() {
        let of = Incarnation { member: pgstead_types::MemberId::from_u128(7), number: 3 };
        assert_eq!((incarnation_of(&of.to_string()), incarnation_of(&format!("{of}-2"))), (Some(of), Some(of)));
        assert_eq!((incarnation_of("lost+found"), incarnation_of("probe")), (None, None));
    }
}
