//! Answers that come from the connection and the control data that an instance keeps.

use crate::instance::connection::local_sql::{BRIEF_QUERY_TIME_MAX, NoConnection, Sql};
use crate::instance::{Instance, InstanceError};

impl Instance {
    /// A new connection costs Postgres a process with cold caches, milliseconds that are nobody's during a failover. So one
    /// is kept: the probe's, and the youngest that a step has made. Where none is any good a new one takes its place, and the
    /// statement is run again: it must be one that may be.
    pub(crate) async fn query_kept(
        &self,
        doing: &'static str,
        text: &str,
    ) -> Result<Vec<Option<String>>, NoConnection> {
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
    pub(crate) async fn is_in_recovery(&self) -> Result<bool, NoConnection> {
        let answer = self.query_kept("ask whether it is in recovery", "SELECT pg_is_in_recovery()").await?;
        Ok(answer.first().is_some_and(|answer| answer.as_deref() == Some("t")))
    }

    pub(crate) async fn keep(&self, sql: Sql) {
        *self.kept.lock().await = Some(sql);
    }

    pub(crate) async fn close_kept(&self) {
        *self.kept.lock().await = None;
    }

    pub(crate) async fn query_briefly(
        &self,
        doing: &'static str,
        text: &str,
    ) -> Result<Vec<Option<String>>, InstanceError> {
        let asked = tokio::time::timeout(BRIEF_QUERY_TIME_MAX, self.query_kept(doing, text)).await;
        Ok(asked.map_err(|_| InstanceError::SqlTooSlow { doing, waited: BRIEF_QUERY_TIME_MAX })??)
    }
}
