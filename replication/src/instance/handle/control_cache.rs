//! Caches the output of `pg_controldata` until `global/pg_control` is modified.

use crate::instance::disk::control_data::ControlData;
use crate::instance::{Instance, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::report::CleanStop;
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

    /// The shutdown checkpoint of a stopped Postgres. `None` unless it was shut down cleanly as a primary.
    pub async fn clean_stop(&self) -> Option<CleanStop> {
        self.control_data().await.ok().and_then(|data| data.clean_stop())
    }
}
