//! Caches the output of `pg_controldata` until `global/pg_control` is modified.

use crate::instance::disk::control_checksum::{CONTROL_BYTES, checksum_at};
use crate::instance::disk::control_data::ControlData;
use crate::instance::{Instance, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::report::CleanStop;
use std::io::Read;
use std::sync::PoisonError;

impl Instance {
    pub(crate) async fn control_data(&self) -> Result<ControlData, InstanceError> {
        let config = self.config();
        let path = config.data_dir.join("global/pg_control");
        let changed =
            fs::metadata(&path).and_then(|file| file.modified()).map_err(InstanceError::file("read", &path))?;
        let cached = self.control.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some((_, data)) = cached.filter(|(at, _)| *at == changed) {
            return Ok(data);
        }
        let data = ControlData::read(&config).await?;
        *self.control.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((changed, data.clone()));
        Ok(data)
    }

    /// The system identifier in the control file. Postgres rewrites that file several times during a change of leader, so an intact file
    /// that begins with the known identifier is not given to `pg_controldata` again.
    pub(crate) async fn system_identifier(&self) -> Result<String, InstanceError> {
        let mut bytes = [0; CONTROL_BYTES];
        let path = self.config().data_dir.join("global/pg_control");
        let is_intact =
            fs::open(path).and_then(|mut file| file.read_exact(&mut bytes)).is_ok() && checksum_at(&bytes).is_some();
        let found = bytes.first_chunk().filter(|_| is_intact).map(|first| u64::from_ne_bytes(*first).to_string());
        // An image that does not run must not make the data foreign, or the member could never go back to another image.
        if let Some(found) = found.as_ref().filter(|_| self.config().container.is_some()) {
            return Ok(found.clone());
        }
        let known = {
            let cached = self.control.0.lock().unwrap_or_else(PoisonError::into_inner);
            cached.as_ref().map(|(_, data)| data.system_identifier.clone())
        };
        match known {
            Some(known) if found.as_ref() == Some(&known) => Ok(known),
            _ => Ok(self.control_data().await?.system_identifier),
        }
    }

    /// The size of a WAL segment. It never changes, so any earlier reading of the control file serves.
    pub(crate) async fn segment_bytes(&self) -> Result<u64, InstanceError> {
        let known =
            self.control.0.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(|(_, data)| data.segment_bytes);
        match known {
            Some(known) => Ok(known),
            None => Ok(self.control_data().await?.segment_bytes),
        }
    }

    /// The shutdown checkpoint of a stopped Postgres. `None` unless it was shut down cleanly as a primary.
    pub async fn clean_stop(&self) -> Option<CleanStop> {
        self.control_data().await.ok().and_then(|data| data.clean_stop())
    }
}
