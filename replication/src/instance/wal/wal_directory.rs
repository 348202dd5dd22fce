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
use crate::instance::disk::directory_copy::{Copy, Left};
use crate::instance::{InstanceConfig, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::{Bytes, Incarnation};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

const PG_WAL: &str = "pg_wal";

impl InstanceConfig {
    /// The folder behind the link of a data directory of this volume; `None` where its log is within it, or elsewhere.
    pub(crate) fn log_behind(&self, data_dir: &Path) -> io::Result<Option<PathBuf>> {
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
    pub(crate) fn elsewhere(&self) -> io::Result<Option<PathBuf>> {
        let own = self.log_behind(&self.data_dir)?.map(|_| self.pg_wal());
        for folder in [self.data_dir.clone(), self.data_dir.join("pg_tblspc")] {
            for entry in fs::read_dir(&folder)? {
                let entry = entry?;
                if entry.file_type()?.is_symlink() && Some(entry.path()) != own {
                    return Ok(Some(entry.path()));
                }
            }
        }
        Ok(None)
    }

    /// This data directory and what is kept beside it, each with its log.
    fn logs_in_use(&self) -> io::Result<Vec<(PathBuf, PathBuf)>> {
        let beside = self.data_dir.parent().unwrap_or(&self.data_dir);
        let mut used = Vec::new();
        for entry in fs::read_dir(beside)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                used.extend(self.log_behind(&entry.path())?.map(|log| (entry.path(), log)));
            }
        }
        Ok(used)
    }

    /// Removes the logs of data that is gone.
    pub(crate) fn clear_logs(&self) -> io::Result<()> {
        let Some(wal_dir) = &self.wal_dir else { return Ok(()) };
        let used: BTreeSet<PathBuf> = self.logs_in_use()?.into_iter().map(|(_, log)| log).collect();
        for entry in fs::read_dir(wal_dir)? {
            let entry = entry?;
            let is_log = entry.file_name().to_str().is_some_and(|name| life(name).is_some());
            if is_log && entry.file_type()?.is_dir() && !used.contains(&entry.path()) {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }

    /// Where a program that makes data is to put the log, which makes the folder itself: a name that no other life has.
    fn new_log(&self) -> io::Result<Option<PathBuf>> {
        let Some(wal_dir) = &self.wal_dir else { return Ok(None) };
        self.clear_logs()?;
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
        let log = wal_dir.join(made.file_name().unwrap_or_default());
        let target = relative(&self.data_dir, &log)
            .ok_or_else(|| io::Error::other("its data and WAL have no common parent directory"))?;
        let new = self.data_dir.join("pg_wal.new");
        files::remove(&new)?;
        fs::symlink(target, &new)?;
        fs::rename(&new, &link)?;
        for folder in [&self.data_dir, wal_dir] {
            fs::open_dir(folder)?.sync_all()?;
        }
        Ok(())
    }
}

/// Makes the link of the data directory the folder itself. `false`: there is no room for that.
fn bring_home(data_dir: &Path, log: &Path) -> io::Result<bool> {
    let (link, new) = (data_dir.join(PG_WAL), data_dir.join("pg_wal.new"));
    // Left of an attempt that was cut short: a folder before the exchange, the link after it.
    match fs::symlink_metadata(&new) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(&new)?,
        Ok(_) => fs::remove_file(&new)?,
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    fs::create_dir(&new)?;
    let copy = Copy::of(log, Left::Nothing)?;
    let made = match copy.no_room(&new, Bytes(u64::MAX))? {
        Some(_) => Err(ErrorKind::StorageFull.into()),
        None => copy.run(log, &new),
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
    fs::remove_dir_all(log)?;
    Ok(true)
}

/// Of a folder's name: `<incarnation>`, or that with a number.
fn life(name: &str) -> Option<Incarnation> {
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
pub(crate) async fn place_for_log(config: &InstanceConfig) -> Result<Vec<String>, InstanceError> {
    bring_kept_logs_home(config).await?;
    let config = config.clone();
    let path = config.wal_dir.clone().unwrap_or_default();
    let log = on_disk("make room for the WAL in", &path, move || config.new_log()).await?;
    Ok(log.map(|log| format!("--waldir={}", log.to_string_lossy())).into_iter().collect())
}

/// Data that is kept beside the next one gets the log that its recovery reads into its own folder, and no more of it: what has filled the
/// log's file system would leave no room for the copy that is to take its place, and whoever moves the folder has all of it.
async fn bring_kept_logs_home(config: &InstanceConfig) -> Result<(), InstanceError> {
    if config.wal_dir.is_none() {
        return Ok(());
    }
    let found = config.clone();
    let mut kept = on_disk("look beside", &config.data_dir, move || found.logs_in_use()).await?;
    kept.retain(|(data_dir, _)| *data_dir != config.data_dir);
    for (data_dir, log) in kept {
        let of_it = InstanceConfig { data_dir: data_dir.clone(), ..config.clone() };
        // What cannot be read keeps all that it has.
        let Ok(control) = ControlData::read(&of_it).await else { continue };
        let first = control.redo.0 / control.segment_bytes;
        let path = data_dir.clone();
        let moved = on_disk("move its WAL to", &path, move || {
            for entry in fs::read_dir(&log)? {
                let entry = entry?;
                let name = entry.file_name();
                let number = name.to_str().and_then(|name| number_of_segment(name, control.segment_bytes));
                if number.is_some_and(|number| number < first) {
                    fs::remove_file(entry.path())?;
                }
            }
            bring_home(&data_dir, &log)
        });
        if !moved.await? {
            tracing::warn!(data = %path.display(), "the WAL of the retained data was not moved: there is no room next to the data");
        }
    }
    Ok(())
}

/// Gives an empty data directory its link, where the log has a file system of its own.
pub(crate) async fn link_new_log(config: &InstanceConfig) -> Result<(), InstanceError> {
    let config = config.clone();
    on_disk("link the WAL of", &config.data_dir.clone(), move || {
        let Some(log) = config.new_log()? else { return Ok(()) };
        files::ensure_folder(&log, config.owner())?;
        fs::symlink(log, config.pg_wal())?;
        config.make_link_relative()
    })
    .await
}

/// After such a program, before the data is complete.
pub(crate) async fn settle_log(config: &InstanceConfig) -> Result<(), InstanceError> {
    let config = config.clone();
    on_disk("link the WAL of", &config.data_dir.clone(), move || config.make_link_relative()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_leads_from_the_data_to_its_log_wherever_the_volume_is() {
        let link = |volume: &str| {
            let volume = Path::new(volume);
            relative(&volume.join("data/pgdata"), &volume.join("wal/log/7_1")).unwrap()
        };
        assert_eq!(link("/srv/volumes/1"), Path::new("../../wal/log/7_1"));
        assert_eq!(link("/srv/volumes/1"), link("/mnt/2"));
        assert_eq!(relative(Path::new("/data/pgdata"), Path::new("/wal/log")), None);
    }

    #[test]
    fn a_folder_of_log_has_the_name_of_a_life() {
        let of = Incarnation { member: pgstead_types::MemberId::from_u128(7), number: 3 };
        assert_eq!((life(&of.to_string()), life(&format!("{of}-2"))), (Some(of), Some(of)));
        assert_eq!((life("lost+found"), life("probe")), (None, None));
    }
}
