//! Runs queries on the one superuser connection that an instance keeps open to its Postgres.

use crate::instance::connection::local_sql::{BRIEF_QUERY_TIME_MAX, NoConnection, STATEMENT_TIME_MAX, Sql};
use crate::instance::{Instance, InstanceError};
use crate::slowness::stretch;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio_postgres::error::SqlState;

/// How long a caller waits for another's query. A shorter wait would cost logins at rest, and a longer one would show in a failover.
const TURN_WAIT_MAX: Duration = Duration::from_millis(20);
/// How long a check waits for a lock on a catalog. It must give the kept connection back before another caller replaces it.
const LOCK_WAIT_MAX: Duration = Duration::from_millis(5);

impl Instance {
    /// Waits briefly for the kept connection. A caller that holds it for longer is left alone with it, and all others go on with a new
    /// one. So a check that hangs blocks neither the probe nor a step.
    pub(crate) async fn lock_kept(&self) -> OwnedMutexGuard<Option<Sql>> {
        loop {
            let shared = Arc::clone(&self.kept.lock().unwrap_or_else(PoisonError::into_inner));
            if let Ok(turn) = tokio::time::timeout(stretch(TURN_WAIT_MAX), Arc::clone(&shared).lock_owned()).await {
                return turn;
            }
            let mut current = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
            if Arc::ptr_eq(&current, &shared) {
                *current = Arc::default();
            }
        }
    }

    /// Runs `text` on the kept connection, which is the probe's or the newest that a step has opened. A new connection would cost a backend
    /// with cold caches, and add milliseconds to a failover. After any error the statement runs again on a new connection, so it must be
    /// idempotent.
    pub(crate) async fn query_kept(
        &self,
        doing: &'static str,
        text: &str,
    ) -> Result<Vec<Option<String>>, NoConnection> {
        self.on_kept(doing, text, &[], STATEMENT_TIME_MAX).await
    }

    /// Runs `text`, and then the `prepared` queries.
    async fn on_kept(
        &self,
        doing: &'static str,
        text: &str,
        prepared: &[&str],
        deadline: Duration,
    ) -> Result<Vec<Option<String>>, NoConnection> {
        // Take the cached connection out of its mutex while it is in use. A cancelled caller then closes it, instead of leaving it
        // mid-query for the next caller.
        let mut kept = self.lock_kept().await;
        if let Some(sql) = kept.take().filter(|sql| !sql.is_closed()) {
            let answer = sql.prepared_values(doing, text, prepared, deadline).await;
            // A lock on a catalog would stop the next login too, and this session is then the only one that can name its holder.
            if answer.as_ref().err().is_none_or(|error| error.sql_state() == Some(SqlState::LOCK_NOT_AVAILABLE.code()))
            {
                *kept = Some(sql);
                return answer.map_err(NoConnection::Other);
            }
        }
        let sql = Sql::try_connect(&self.config()).await?;
        let answer = sql.prepared_values(doing, text, prepared, deadline).await.map_err(NoConnection::Other)?;
        *kept = Some(sql);
        Ok(answer)
    }

    /// Runs `pg_is_in_recovery()` on the kept connection.
    pub(crate) async fn is_in_recovery(&self) -> Result<bool, NoConnection> {
        let answer = self.query_kept("ask whether it is in recovery", "SELECT pg_is_in_recovery()").await?;
        Ok(answer.first().is_some_and(|answer| answer.as_deref() == Some("t")))
    }

    pub(crate) fn keep(&self, sql: Sql) {
        *self.kept.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(Mutex::new(Some(sql)));
    }

    pub(crate) fn close_kept(&self) {
        *self.kept.lock().unwrap_or_else(PoisonError::into_inner) = Arc::default();
    }

    pub(crate) async fn query_briefly(
        &self,
        doing: &'static str,
        text: &str,
    ) -> Result<Vec<Option<String>>, InstanceError> {
        // A backend that waits for a lock does not notice that its client has left. Each attempt would then hold a connection slot.
        let text = format!("SET LOCAL lock_timeout = {}; {text}", stretch(LOCK_WAIT_MAX).as_millis());
        let asked = tokio::time::timeout(stretch(BRIEF_QUERY_TIME_MAX), self.query_kept(doing, &text)).await;
        Ok(asked.map_err(|_| InstanceError::SqlTooSlow { doing, waited: BRIEF_QUERY_TIME_MAX })??)
    }

    /// Runs the queries of a periodic check, prepared. Their text must be the same each time, and must hold no oid that can change.
    pub(crate) async fn query_periodically(
        &self,
        doing: &'static str,
        queries: &[&str],
        limit: Duration,
    ) -> Result<Vec<Option<String>>, InstanceError> {
        // A backend that hangs does not notice that its client has left.
        let before = format!(
            "SET LOCAL statement_timeout = {}; SET LOCAL lock_timeout = {}; ",
            stretch(limit * 2).as_millis(),
            stretch(LOCK_WAIT_MAX).as_millis()
        );
        let asked = tokio::time::timeout(stretch(limit), self.on_kept(doing, &before, queries, limit * 2)).await;
        Ok(asked.map_err(|_| InstanceError::SqlTooSlow { doing, waited: limit })??)
    }
}
