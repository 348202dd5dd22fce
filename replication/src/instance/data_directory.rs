//! The data directory, its marker and its identity. The folder alone never says that it is complete.

use super::disk::blocking_io::on_disk;
use super::disk::control_data::ControlData;
use super::handle::processes::kill_leftover_programs;
use super::{Instance, InstanceConfig, InstanceError};
use crate::files::{self, Survives};
use pgstead_nofollow as fs;
use pgstead_types::Incarnation;
use pgstead_types::report::{DataIdentity, DataSeen};
use std::io::ErrorKind;

impl InstanceConfig {
    pub(crate) fn marker(&self) -> std::path::PathBuf {
        self.beside_data("partial")
    }
    /// Names the incarnation whose restore has written the unfinished data. Without it that data is good for nothing.
    pub(crate) fn restore_note(&self) -> std::path::PathBuf {
        self.beside_data("restore")
    }
    fn identity_file(&self) -> std::path::PathBuf {
        self.beside_data("identity")
    }
    /// Which incarnation's data was complete here last, kept outside the volume: a volume that comes back empty has lost it.
    fn completed_note(&self) -> std::path::PathBuf {
        self.run_file("completed.json")
    }
}

impl Instance {
    /// What is in the data directory. `expected` is the cluster's system identifier, where the record knows it.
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
            Err(error) => return foreign(format!("{} cannot be read: {error}", config.data_dir.display())),
        }
        let identity: DataIdentity = match files::read_json(&config.identity_file()) {
            Ok(Some(identity)) => identity,
            Ok(None) => return foreign(format!("{} is not there", config.identity_file().display())),
            Err(error) => {
                return foreign(format!("{} cannot be understood: {error}", config.identity_file().display()));
            }
        };
        let version = fs::read_to_string(config.data_dir.join("PG_VERSION")).unwrap_or_default();
        if version.trim().parse() != Ok(identity.postgres_major) || identity.postgres_major != config.major {
            return foreign(format!("it is from Postgres {:?}; expected {}", version.trim(), config.major));
        }
        match self.control_data().await {
            Ok(data) if data.system_identifier != identity.system_identifier => {
                return foreign(format!(
                    "its system identifier is {}, but {} was recorded",
                    data.system_identifier, identity.system_identifier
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

    /// Whether a copy of the volume is a copy of the data: it is complete, and nothing of it lies elsewhere, where two would share it.
    pub async fn check_self_contained(&self) -> Result<(), InstanceError> {
        self.present_data().await?;
        let config = self.config();
        match on_disk("look into", &config.data_dir.clone(), move || config.link_out_of_volume()).await? {
            None => Ok(()),
            Some(link) => Err(InstanceError::Elsewhere { link }),
        }
    }

    /// The identity of complete data, or why there is none.
    pub(crate) async fn present_data(&self) -> Result<DataIdentity, InstanceError> {
        let config = self.config();
        match self.data_seen(None).await {
            DataSeen::Present(identity) => Ok(identity),
            DataSeen::Absent => Err(InstanceError::NoData { data_dir: config.data_dir.clone() }),
            DataSeen::Partial => {
                let what = files::read_json(&config.marker()).ok().flatten().unwrap_or("making".to_string());
                Err(InstanceError::PartialData { data_dir: config.data_dir.clone(), what })
            }
            DataSeen::Lost { incarnation } => Err(InstanceError::LostData { incarnation }),
            DataSeen::Foreign { why } => Err(InstanceError::ForeignData { why }),
        }
    }

    /// Removes unfinished data; never touches data without the mark. False when there was nothing to remove.
    pub async fn discard_partial(&self) -> Result<bool, InstanceError> {
        let config = self.config();
        if !fs::exists(config.marker()) {
            return Ok(false);
        }
        self.must_be_down().await?;
        kill_leftover_programs(&self.config()).await?;
        on_disk("discard", &config.data_dir.clone(), move || {
            // First: no restore may go on in a folder that is half removed.
            if files::remove(&config.restore_note())? {
                files::sync_parent(&config.data_dir)?;
            }
            match fs::remove_dir_all(&config.data_dir) {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            config.remove_unused_wal()?;
            files::remove(&config.identity_file())?;
            files::sync_parent(&config.data_dir)?;
            // Last: a removal that is cut short is still a partial folder.
            files::remove(&config.marker())?;
            files::sync_parent(&config.data_dir)
        })
        .await?;
        Ok(true)
    }

    /// Gives up the complete data of an earlier incarnation of this member, so that a copy can take its place. False when there
    /// is none. The caller has made sure that it is not the only copy of anything.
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

/// By the node's own note, which is not on the volume.
fn absent_or_lost(config: &InstanceConfig) -> DataSeen {
    match files::read_json::<Incarnation>(&config.completed_note()) {
        Ok(None) => DataSeen::Absent,
        Ok(Some(incarnation)) if incarnation == config.incarnation => DataSeen::Lost { incarnation },
        // An earlier life of this member: the next one begins with nothing.
        Ok(Some(_)) => DataSeen::Absent,
        Err(error) => {
            DataSeen::Foreign { why: format!("{} cannot be understood: {error}", config.completed_note().display()) }
        }
    }
}

/// Marks the data as unfinished, on disk, before the first byte of it changes.
pub(crate) async fn mark_partial(config: &InstanceConfig, what: &'static str) -> Result<(), InstanceError> {
    let config = config.clone();
    let marker = config.marker();
    on_disk("write", &marker.clone(), move || files::replace_json(&marker, &what, config.owner(), Survives::PowerLoss))
        .await
}

/// The data is complete: writes whose it is, then takes the mark away.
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
        // Configuration that came with the data is not ours, and would be used by whoever starts it by hand.
        let stub = b"# pgstead keeps the configuration in the member's run folder.\nlisten_addresses = ''\n";
        files::replace(&config.data_dir.join("postgresql.conf"), stub, config.owner(), Survives::PowerLoss)?;
        files::replace_json(&config.identity_file(), &written, config.owner(), Survives::PowerLoss)?;
        let incarnation = written.incarnation;
        files::replace_json(&config.completed_note(), &incarnation, config.owner(), Survives::PowerLoss)?;
        files::remove(&config.marker())?;
        files::sync_parent(&config.data_dir)
    })
    .await?;
    Ok(identity)
}

/// An empty data directory for a program to fill, belonging to the user that it runs as.
pub(crate) async fn create_data_directory(config: &InstanceConfig) -> Result<(), InstanceError> {
    let config = config.clone();
    on_disk("make", &config.data_dir.clone(), move || files::ensure_directory(&config.data_dir, config.owner())).await
}
