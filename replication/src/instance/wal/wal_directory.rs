//! The log on a file system of its own: `pg_wal` is then a link, and each life of the data has a folder there.
//!
//! ```text
//! <volume>/data/pgdata/pg_wal -> ../../wal/log/<incarnation>
//! ```
//! The link is relative: a fork's volume is mounted elsewhere, and has both. No other link out of a data directory is ours.

use super::timelines::number_of_segment;
use crate::files;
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
    /// The folder behind the link of a data directory of this volume; `None` where its log is within it, or elsewhere.
    pub(crate) fn linked_wal_directory(&self, data_dir: &Path) -> io::Result<Option<PathBuf>> {
        let Some(wal_dir) = &self.wal_dir else { return Ok(None) };
        let target = match fs::read_link(data_dir.join(PG_WAL)) {
            Ok(target) => target,
            // It is a folder, or not there.
            Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::NotFound) => return Ok(None),
            Err(error) => return Err(error),
        };
        let name = target.file_name().unwrap_or_default();
        let is_ours = !name.is_empty() && relative(data_dir, &wal_dir.join(name)).as_ref() == Some(&target);
        Ok(is_ours.then(|| wal_dir.join(name)))
    }

    /// A link of the data directory that leads out of the volume: a tablespace, or log on another disk.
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

    /// This data directory and what is kept beside it, each with its log.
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

    /// Removes the logs of data that is gone.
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

    /// Where a program that makes data is to put the log, which makes the folder itself: a name that no other life has.
    fn new_wal_directory(&self) -> io::Result<Option<PathBuf>> {
        let Some(wal_dir) = &self.wal_dir else { return Ok(None) };
        self.remove_unused_wal()?;
        // A rewind takes the log along into the next life; so may a fork that of another member.
        let plain = self.incarnation.to_string();
        let numbered = (2..).map(|number| format!("{plain}-{number}"));
        let mut paths = std::iter::once(plain.clone()).chain(numbered).map(|name| wal_dir.join(name));
        Ok(paths.find(|path| !fs::exists(path)))
    }

    /// Such programs make a link of the whole path, which is another one in a fork.
    fn make_link_relative(&self) -> io::Result<()> {
        let Some(wal_dir) = &self.wal_dir else { return Ok(()) };
        let link = self.data_dir.join(PG_WAL);
        let made = fs::read_link(&link)?;
        let wal = wal_dir.join(made.file_name().unwrap_or_default());
        let target = relative(&self.data_dir, &wal)
            .ok_or_else(|| io::Error::other("its data and WAL have no common parent directory"))?;
        let new = self.data_dir.join("pg_wal.new");
        files::remove(&new)?;
        fs::symlink(target, &new)?;
        fs::rename(&new, &link)?;
        for directory in [&self.data_dir, wal_dir] {
            fs::open_dir(directory)?.sync_all()?;
        }
        Ok(())
    }
}

/// Makes the link of the data directory the folder itself. `false`: there is no room for that.
fn replace_link_with_copy(data_dir: &Path, wal: &Path) -> io::Result<bool> {
    let (link, new) = (data_dir.join(PG_WAL), data_dir.join("pg_wal.new"));
    // Left of an attempt that was cut short: a folder before the exchange, the link after it.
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

/// Of a folder's name: `<incarnation>`, or that with a number.
fn incarnation_of(name: &str) -> Option<Incarnation> {
    name.split('-').next()?.parse().ok()
}

/// From one folder to another, by what they have in common. Both are absolute, without links and dots.
fn relative(from: &Path, to: &Path) -> Option<PathBuf> {
    let (from, to): (Vec<Component<'_>>, Vec<Component<'_>>) = (from.components().collect(), to.components().collect());
    let common = from.iter().zip(&to).take_while(|(a, b)| a == b).count();
    let up = from[common..].iter().map(|_| Component::ParentDir);
    // The root alone is not a volume.
    (common > 1).then(|| up.chain(to[common..].iter().copied()).collect())
}

/// What `initdb` and `pg_basebackup` are told of the log; nothing where it belongs with the data.
pub(crate) async fn prepare_waldir_option(config: &InstanceConfig) -> Result<Vec<String>, InstanceError> {
    move_kept_wal_inside(config).await?;
    let config = config.clone();
    let path = config.wal_dir.clone().unwrap_or_default();
    let wal = on_disk("make room for the WAL in", &path, move || config.new_wal_directory()).await?;
    Ok(wal.map(|wal| format!("--waldir={}", wal.to_string_lossy())).into_iter().collect())
}

/// Data that is kept beside the next one gets the log that its recovery reads into its own folder, and no more of it: what has filled the
/// log's file system would leave no room for the copy that is to take its place, and whoever moves the folder has all of it.
async fn move_kept_wal_inside(config: &InstanceConfig) -> Result<(), InstanceError> {
    if config.wal_dir.is_none() {
        return Ok(());
    }
    let found = config.clone();
    let mut kept = on_disk("look beside", &config.data_dir, move || found.wal_directories_in_use()).await?;
    kept.retain(|(data_dir, _)| *data_dir != config.data_dir);
    for (data_dir, wal) in kept {
        let of_it = InstanceConfig { data_dir: data_dir.clone(), ..config.clone() };
        // What cannot be read keeps all that it has.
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

/// Gives an empty data directory its link, where the log has a file system of its own.
pub(crate) async fn link_wal_directory(config: &InstanceConfig) -> Result<(), InstanceError> {
    let config = config.clone();
    on_disk("link the WAL of", &config.data_dir.clone(), move || {
        let Some(wal) = config.new_wal_directory()? else { return Ok(()) };
        files::ensure_directory(&wal, config.owner())?;
        fs::symlink(wal, config.pg_wal())?;
        config.make_link_relative()
    })
    .await
}

/// After such a program, before the data is complete.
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
