//! The files of an upgrade on a member's volume, and the exchange of the old data directory for the new one.
//!
//! `<data>.staging` is the second data directory. `<data>.work` holds notes and exported statistics. `<data>.delta` is the delta, and
//! `<data>.converted` says that the exchange has happened.

use super::outcome::UpgradeError;
use crate::atomic_files::{self, Survives};
use crate::container::{Container, ImageRoot};
use crate::instance::data_directory::{mark_complete, mark_partial};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::slot_copies_file::slot_copies_path;
use crate::instance::handle::processes::end_leftover_upgrade;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::Incarnation;
use pgstead_types::report::CleanStop;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

/// The installation of Postgres that a member is upgraded to.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewVersion {
    pub bin_dir: PathBuf,
    pub major: u16,
    /// The image that has `bin_dir`, for a member that runs from one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<ImageRoot>,
}

/// The result of a conversion. It is equal on the head and on every member that has applied its delta.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Converted {
    pub major: u16,
    pub system_identifier: String,
    pub delta_sha256: String,
    pub delta_bytes: u64,
    /// The shutdown checkpoint with which the new cluster's WAL begins.
    pub start: CleanStop,
}

/// The new leader's work. It is noted inside the data directory, so that every member has it.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct LeftToDo {
    /// The databases in which a collation has changed its version.
    pub reindex: Vec<String>,
    /// The databases whose statistics could not be carried.
    pub analyze: Vec<String>,
    /// The database and the name of each subscription that was enabled.
    pub subscriptions: Vec<(String, String)>,
}

impl InstanceConfig {
    pub fn of_version(&self, new: &NewVersion) -> Self {
        let container = self.container.clone().map(|held| Container { image: new.image.clone(), ..held });
        Self { container, bin_dir: new.bin_dir.clone(), major: new.major, ..self.clone() }
    }
    /// Describes the new version's data directory before the exchange.
    pub(super) fn staged(&self, new: &NewVersion) -> Self {
        Self { data_dir: self.staging_dir(), ..self.of_version(new) }
    }
    pub(super) fn work_dir(&self) -> PathBuf {
        self.beside_data("work")
    }
    pub(super) fn left_to_do_file(&self) -> PathBuf {
        self.data_dir.join("pgstead.upgrade.json")
    }
}

impl InstanceConfig {
    /// The file that the head writes its delta to. Another member may store its download there.
    pub fn delta_path(&self) -> PathBuf {
        self.beside_data("delta")
    }
}

impl Instance {
    /// The conversion that this incarnation's data has completed. The data then needs the programs of that major version.
    pub fn converted(&self) -> Option<Converted> {
        let config = self.config();
        let (of, converted): (Incarnation, Converted) = read_note(&config.beside_data("converted")).ok()??;
        (of == config.incarnation && !fs::exists(config.marker())).then_some(converted)
    }

    /// Removes the delta and all temporary files of an upgrade. The member's data stays.
    pub async fn remove_upgrade_files(&self) -> Result<(), UpgradeError> {
        clear_workspace(&self.config()).await?;
        let delta = self.config().delta_path();
        Ok(on_disk("remove", &delta.clone(), move || atomic_files::remove(&delta).map(drop)).await?)
    }

    /// Removes the old version's data directory, whose hard links would keep the space of dropped tables. Call it after the pause, in
    /// which it would compete for the disk.
    pub async fn remove_old_catalogs(&self) -> Result<(), InstanceError> {
        let config = self.config();
        let staged = fs::read_to_string(config.staging_dir().join("PG_VERSION")).unwrap_or_default();
        // After a rewind, the note of the conversion names an earlier incarnation.
        let is_older = staged.trim().parse().is_ok_and(|major: u16| major < config.major);
        if is_older || (fs::exists(config.staging_dir()) && self.converted().is_some()) {
            clear_workspace(&config).await
        } else {
            Ok(())
        }
    }

    /// The result of an earlier call that has converted the data to `new`. Fails if such a call was interrupted.
    pub(super) async fn earlier_conversion(&self, new: &NewVersion) -> Result<Option<Converted>, UpgradeError> {
        let config = self.config();
        if fs::exists(config.marker()) {
            end_leftover_upgrade(&config).await?;
            return Err(UpgradeError::Interrupted);
        }
        let converted = self.converted().filter(|converted| converted.major == new.major);
        if converted.is_some() {
            self.set_config(config.of_version(new));
        }
        Ok(converted)
    }

    /// Makes the staged data directory, which must be synced, this member's complete data. The old one stays for
    /// [`Instance::remove_old_catalogs`].
    pub(super) async fn adopt_staged(&self, new: &NewVersion, converted: &Converted) -> Result<(), InstanceError> {
        let config = self.config().of_version(new);
        if !fs::exists(config.marker()) {
            mark_partial(&config, "upgrade").await?;
        }
        exchange_directories(&config).await?;
        let note = (config.incarnation, converted.clone());
        write_note(&config, config.beside_data("converted"), note, Survives::PowerLoss).await?;
        mark_complete(&config).await?;
        self.set_config(config);
        Ok(())
    }
}

pub(super) async fn exchange_directories(config: &InstanceConfig) -> Result<(), InstanceError> {
    let config = config.clone();
    on_disk("put the upgraded data in place of", &config.data_dir.clone(), move || {
        fs::exchange(config.staging_dir(), &config.data_dir)?;
        atomic_files::remove(&slot_copies_path(&config))?;
        atomic_files::sync_parent(&config.data_dir)
    })
    .await
}

pub(super) async fn clear_workspace(config: &InstanceConfig) -> Result<(), InstanceError> {
    end_leftover_upgrade(config).await?;
    let config = config.clone();
    on_disk("remove", &config.staging_dir(), move || remove_directories(&config)).await
}

fn remove_directories(config: &InstanceConfig) -> io::Result<()> {
    // The work directory goes first, because its note says that the staging directory is ready.
    atomic_files::remove_directory(&config.work_dir())?;
    atomic_files::remove_directory(&config.staging_dir())?;
    config.remove_unused_wal()
}

pub(super) fn read_note<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, InstanceError> {
    atomic_files::read_json(path).map_err(InstanceError::file("read", path))
}

pub(super) async fn write_note<T: Serialize + Send + 'static>(
    config: &InstanceConfig,
    path: PathBuf,
    note: T,
    survives: Survives,
) -> Result<(), InstanceError> {
    let owner = config.owner();
    on_disk("write", &path.clone(), move || atomic_files::replace_json(&path, &note, owner, survives)).await
}
