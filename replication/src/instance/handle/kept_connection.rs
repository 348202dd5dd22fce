//! Answers that come from the connection and the control data that an instance keeps.

use super::control::ControlData;
use super::sql::{NoConnection, Sql};
use super::{Instance, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::report::CleanStop;
use std::sync::PoisonError;

impl Instance {
    pub(super) async fn control_data(&self) -> Result<ControlData, InstanceError> {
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

    /// How a Postgres that is down was shut down; `None` unless it was a primary and its stop was clean.
    pub async fn clean_stop(&self) -> Option<CleanStop> {
        self.control_data().await.ok().and_then(|data| data.clean_stop())
    }
}

impl Instance {
    /// A new connection costs Postgres a process with cold caches, milliseconds that are nobody's during a failover. So one
    /// is kept: the probe's, and the youngest that a step has made. Where none is any good a new one takes its place, and the
    /// statement is run again: it must be one that may be.
    pub(super) async fn ask_kept(&self, doing: &'static str, text: &str) -> Result<Vec<Option<String>>, NoConnection> {
        // Taken out while in use: whoever is cut short drops the connection with it.
        let mut kept = self.kept.lock().await;
        if let Some(sql) = kept.take().filter(|sql| !sql.is_closed())
            && let Ok(answer) = sql.values(doing, text).await
        {
            *kept = Some(sql);
            return Ok(answer);
        }
        let sql = Sql::try_connect(&self.config()).await?;
        let answer = sql.values(doing, text).await.map_err(NoConnection::Other)?;
        *kept = Some(sql);
        Ok(answer)
    }

    /// Whether the running Postgres is a standby, by the kept connection.
    pub(super) async fn is_in_recovery(&self) -> Result<bool, NoConnection> {
        let answer = self.ask_kept("ask whether it is in recovery", "SELECT pg_is_in_recovery()").await?;
        Ok(answer.first().is_some_and(|answer| answer.as_deref() == Some("t")))
    }

    pub(super) async fn keep(&self, sql: Sql) {
        *self.kept.lock().await = Some(sql);
    }

    pub(super) async fn close_kept(&self) {
        *self.kept.lock().await = None;
    }
}
