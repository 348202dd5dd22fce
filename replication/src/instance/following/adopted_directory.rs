//! Makes the data directory of a stopped foreign server a member's data. The directory is never marked as unfinished, because
//! unfinished data is discarded. It becomes the member's by one rename, after everything else is in place.

use crate::atomic_files::{self, Survives};
use crate::instance::data_directory::mark_complete;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::control_data::ControlData;
use crate::instance::slots::logical::copy_tracking::{note_adopted_slots, slots_on_disk};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::report::{DataIdentity, DataSeen};

/// The name in a member's volume under which `pgstead cluster adopt` hands a data directory over.
pub const HANDED_OVER: &str = "adopted";

impl Instance {
    /// Takes the directory that was handed over. Returns false if there is none yet. It must belong to the `expected` system.
    pub async fn take_adopted(&self, expected: Option<&str>) -> Result<bool, InstanceError> {
        let config = self.config();
        let handed = config.data_dir.with_file_name(HANDED_OVER);
        if !fs::is_dir(&handed) {
            return Ok(false);
        }
        if self.data_seen(None).await != DataSeen::Absent {
            return Err(InstanceError::DataExists { data_dir: config.data_dir.clone() });
        }
        let of_it = InstanceConfig { data_dir: handed.clone(), ..InstanceConfig::clone(&config) };
        let system_identifier = ControlData::read(&of_it).await?.system_identifier;
        if expected.is_some_and(|expected| expected != system_identifier) {
            let why = format!("{} has the system identifier {system_identifier}, another cluster's", handed.display());
            return Err(InstanceError::ForeignData { why });
        }
        // Only the old primary's directory comes with slots.
        if !slots_on_disk(&of_it).map_err(InstanceError::file("inspect the slots in", &handed))?.is_empty() {
            note_adopted_slots(&config).await?;
        }
        let identity =
            DataIdentity { incarnation: config.incarnation, system_identifier, postgres_major: config.major };
        let own = config.clone();
        on_disk("take over", &handed.clone(), move || {
            atomic_files::replace(&handed.join("postgresql.auto.conf"), b"", own.owner(), Survives::PowerLoss)?;
            atomic_files::replace(&handed.join("standby.signal"), b"", own.owner(), Survives::PowerLoss)?;
            atomic_files::replace_json(&own.identity_file(), &identity, own.owner(), Survives::PowerLoss)?;
            fs::rename(&handed, &own.data_dir)?;
            atomic_files::sync_parent(&own.data_dir)
        })
        .await?;
        mark_complete(&config).await?;
        Ok(true)
    }
}
