//! Tells whether a data directory is complete and to which incarnation it belongs, and discards unwanted data. Two files beside the
//! directory decide this: an identity file, and a marker that exists while the data is unfinished.

use super::disk::blocking_io::on_disk;
use super::disk::control_data::ControlData;
use super::handle::processes::{end_leftover_upgrade, kill_leftover_programs};
use super::{Instance, InstanceConfig, InstanceError};
use crate::atomic_files::{self, Survives};
use pgstead_nofollow as fs;
use pgstead_types::Incarnation;
use pgstead_types::report::{DataIdentity, DataSeen};
use rustix::io::Errno;
use std::io::{self, ErrorKind};
use std::path::Path;

/// The marker's text during a copy of another member.
pub(crate) const COPY: &str = "copy";

impl InstanceConfig {
    /// The files of an interrupted copy, between two attempts.
    pub(crate) fn unfinished_copy(&self) -> std::path::PathBuf {
        self.beside_data("unfinished")
    }
    /// The place of the tablespaces while a program needs them as links. The data is marked as unfinished for that time.
    pub(crate) fn linked_tablespaces(&self) -> std::path::PathBuf {
        self.beside_data("tablespaces")
    }
    pub(crate) fn marker(&self) -> std::path::PathBuf {
        self.beside_data("partial")
    }
    /// The file that names the incarnation whose restore wrote the unfinished data. Without it, an interrupted restore cannot be resumed.
    pub(crate) fn restore_note(&self) -> std::path::PathBuf {
        self.beside_data("restore")
    }
    pub(crate) fn identity_file(&self) -> std::path::PathBuf {
        self.beside_data("identity")
    }
    /// The file that names the last incarnation with complete data. It is outside the volume, so an emptied volume is recognized as data
    /// loss.
    fn completed_note(&self) -> std::path::PathBuf {
        self.run_file("completed.json")
    }
}

impl Instance {
    /// Inspects the data directory. `expected` is the cluster's system identifier, if the record has it.
    pub async fn data_seen(&self, expected: Option<&str>) -> DataSeen {
        let config = self.config();
        if fs::exists(config.marker()) {
            return DataSeen::Partial;
        }
        let foreign = |why: String| DataSeen::Foreign { why };
        match fs::read_dir(&config.data_dir).map(|mut entries| entries.next().is_none()) {
            Ok(true) => return absent_or_lost(&self.config()),
            Ok(false) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => return absent_or_lost(&self.config()),
            Err(error) => return unreadable(&config.data_dir, &error),
        }
        let identity: DataIdentity = match atomic_files::read_json(&config.identity_file()) {
            Ok(Some(identity)) => identity,
            Ok(None) => return foreign(format!("{} is not there", config.identity_file().display())),
            Err(error) => return unreadable(&config.identity_file(), &error),
        };
        let version_file = config.data_dir.join("PG_VERSION");
        let version = match fs::read_to_string(&version_file) {
            Ok(version) => version,
            Err(error) => return unreadable(&version_file, &error),
        };
        if version.trim().parse() != Ok(identity.postgres_major) || identity.postgres_major != config.major {
            return foreign(format!("it is from Postgres {:?}; expected {}", version.trim(), config.major));
        }
        match self.system_identifier().await {
            Ok(found) if found != identity.system_identifier => {
                return foreign(format!(
                    "its system identifier is {found}, but {} was recorded",
                    identity.system_identifier
                ));
            }
            Ok(_) => {}
            Err(error) => return foreign(format!("its control file cannot be read: {error}")),
        }
        if expected.is_some_and(|expected| expected != identity.system_identifier) {
            return foreign(format!("its system identifier is {}, another cluster's", identity.system_identifier));
        }
        if identity.incarnation.member != config.incarnation.member {
            return foreign(format!("it belongs to member {}", identity.incarnation.member));
        }
        DataSeen::Present(identity)
    }

    /// Checks that a copy of the volume would hold all the data: the data is complete, and no symlink or tablespace points outside the
    /// volume.
    pub async fn check_self_contained(&self) -> Result<(), InstanceError> {
        self.present_data().await?;
        let config = self.config();
        match on_disk("look into", &config.data_dir.clone(), move || config.link_out_of_volume()).await? {
            None => Ok(()),
            Some(link) => Err(InstanceError::Elsewhere { link }),
        }
    }

    /// Returns the identity of the data directory if it is complete, and otherwise an error with the reason.
    pub(crate) async fn present_data(&self) -> Result<DataIdentity, InstanceError> {
        let config = self.config();
        match self.data_seen(None).await {
            DataSeen::Present(identity) => Ok(identity),
            DataSeen::Absent => Err(InstanceError::NoData { data_dir: config.data_dir.clone() }),
            DataSeen::Partial => {
                let what = atomic_files::read_json(&config.marker()).ok().flatten().unwrap_or("making".to_string());
                Err(InstanceError::PartialData { data_dir: config.data_dir.clone(), what })
            }
            DataSeen::Lost { incarnation } => Err(InstanceError::LostData { incarnation }),
            DataSeen::Foreign { why } => Err(InstanceError::ForeignData { why }),
        }
    }

    /// Removes the data directory if it is marked as unfinished. Returns false, and removes nothing, if the marker is absent.
    pub async fn discard_partial(&self) -> Result<bool, InstanceError> {
        let config = self.config();
        if !fs::exists(config.marker()) {
            return Ok(false);
        }
        end_leftover_upgrade(&config).await?;
        self.must_be_down().await?;
        kill_leftover_programs(&self.config()).await?;
        on_disk("discard", &config.data_dir.clone(), move || {
            // First remove the file that lets an interrupted restore resume, so that no restore resumes in a half-removed data directory.
            if atomic_files::remove(&config.restore_note())? {
                atomic_files::sync_parent(&config.data_dir)?;
            }
            atomic_files::remove_directory(&config.data_dir)?;
            atomic_files::remove_directory(&config.linked_tablespaces())?;
            // Its hard links would keep the space of the table files.
            atomic_files::remove_directory(&config.staging_dir())?;
            config.remove_unused_wal()?;
            atomic_files::remove(&config.identity_file())?;
            atomic_files::sync_parent(&config.data_dir)?;
            // Remove the marker last, so that an interrupted removal leaves the directory marked as unfinished.
            atomic_files::remove(&config.marker())?;
            atomic_files::sync_parent(&config.data_dir)
        })
        .await?;
        Ok(true)
    }

    /// Removes complete data of a version before `major`. The caller must know that this is a copy which an upgrade could not convert.
    pub async fn discard_older_than(&self, major: u16) -> Result<(), InstanceError> {
        if matches!(self.data_seen(None).await, DataSeen::Present(identity) if identity.postgres_major < major) {
            self.must_be_down().await?;
            mark_partial(&self.config(), "removal").await?;
        }
        self.discard_partial().await.map(drop)
    }

    /// Removes the complete data of an earlier incarnation of this member, to make way for a new copy. Returns false if there is no such
    /// data. The caller must have made sure that this is not the only copy of any commit.
    pub async fn discard_superseded(&self) -> Result<bool, InstanceError> {
        let config = self.config();
        match self.data_seen(None).await {
            DataSeen::Present(identity) if identity.incarnation.number < config.incarnation.number => {}
            DataSeen::Present(_) | DataSeen::Absent | DataSeen::Lost { .. } => return Ok(false),
            DataSeen::Partial => return self.discard_partial().await,
            DataSeen::Foreign { why } => return Err(InstanceError::ForeignData { why }),
        }
        self.must_be_down().await?;
        mark_partial(&self.config(), "removal").await?;
        self.discard_partial().await
    }
}

/// An operator moves foreign data away. After an error of the disk, that would discard the member's own.
fn unreadable(path: &Path, error: &io::Error) -> DataSeen {
    let cause = match Errno::from_io_error(error) {
        // File systems report damaged metadata with EUCLEAN, and a wrong checksum with EBADMSG.
        Some(Errno::IO | Errno::NXIO | Errno::UCLEAN | Errno::BADMSG) => {
            ". Its disk or file system fails, and the data may be intact. Read the kernel's log, and repair the storage"
        }
        _ => "",
    };
    DataSeen::Foreign { why: format!("{} cannot be read: {error}{cause}", path.display()) }
}

/// Decides whether an empty data directory means data loss, using `completed.json` outside the volume.
fn absent_or_lost(config: &InstanceConfig) -> DataSeen {
    match atomic_files::read_json::<Incarnation>(&config.completed_note()) {
        Ok(None) => DataSeen::Absent,
        Ok(Some(incarnation)) if incarnation == config.incarnation => DataSeen::Lost { incarnation },
        // The empty data directory is no data loss: the last complete data was an earlier incarnation's, and a new incarnation starts
        // empty.
        Ok(Some(_)) => DataSeen::Absent,
        Err(error) => unreadable(&config.completed_note(), &error),
    }
}

/// Durably marks the data directory as unfinished. This must happen before any of its files change.
pub(crate) async fn mark_partial(config: &InstanceConfig, what: &'static str) -> Result<(), InstanceError> {
    let config = config.clone();
    let marker = config.marker();
    on_disk("write", &marker.clone(), move || {
        atomic_files::replace_json(&marker, &what, config.owner(), Survives::PowerLoss)
    })
    .await
}

/// Marks the data directory as complete: writes the identity file, and then removes the unfinished-data marker.
pub(crate) async fn mark_complete(config: &InstanceConfig) -> Result<DataIdentity, InstanceError> {
    let config = config.clone();
    let control = ControlData::read(&config).await?;
    let identity = DataIdentity {
        incarnation: config.incarnation,
        system_identifier: control.system_identifier,
        postgres_major: config.major,
    };
    let written = identity.clone();
    on_disk("complete", &config.data_dir.clone(), move || {
        // Replace the `postgresql.conf` that came with the data. pgstead does not use it, but a manual start of Postgres would.
        let stub = b"# pgstead keeps the configuration in the member's run folder.\nlisten_addresses = ''\nallow_in_place_tablespaces = on\n";
        atomic_files::replace(&config.data_dir.join("postgresql.conf"), stub, config.owner(), Survives::PowerLoss)?;
        // Another server's data comes without this file, and a fetched backup would not start.
        let hba = config.data_dir.join("pg_hba.conf");
        if !fs::exists(&hba) {
            atomic_files::replace(&hba, b"local all all peer\n", config.owner(), Survives::PowerLoss)?;
        }
        atomic_files::replace_json(&config.identity_file(), &written, config.owner(), Survives::PowerLoss)?;
        let incarnation = written.incarnation;
        atomic_files::replace_json(&config.completed_note(), &incarnation, config.owner(), Survives::PowerLoss)?;
        atomic_files::remove(&config.marker())?;
        atomic_files::sync_parent(&config.data_dir)
    })
    .await?;
    Ok(identity)
}

/// Creates the data directory, owned by Postgres' OS user, for `initdb`, `pg_basebackup` or a restore to fill. It takes the place of an
/// unfinished copy.
pub(crate) async fn create_data_directory(config: &InstanceConfig) -> Result<(), InstanceError> {
    let config = config.clone();
    on_disk("make", &config.data_dir.clone(), move || {
        atomic_files::remove_directory(&config.unfinished_copy())?;
        atomic_files::ensure_directory(&config.data_dir, config.owner())
    })
    .await
}
