//! Runs rare queries that may be slow, and those of people who watch a Postgres. They never use the probe's connection.
//!
//! Each call has its own session, so none holds a connection slot or a database in between. A member has at most one such session.

use crate::instance::connection::local_sql::{NoConnection, Sql};
use crate::instance::connection::role_names::{OWN_SUPERUSER, SUPERUSER};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::slowness::stretch;
use std::sync::Arc;
use std::time::Duration;

/// The limit for a call, with its login and its wait for an earlier call.
const WATCH_TIME_MAX: Duration = Duration::from_secs(2);

/// Postgres cancels a slow statement. Watching stays out of the server log.
const SETTINGS: &[(&str, &str)] = &[("statement_timeout", "2s"), ("log_min_error_statement", "panic")];

impl Instance {
    /// Runs the statements in `text` as the superuser, and returns the first column of every row. It returns within 2 s. The session's
    /// `application_name` is `pgstead`.
    pub async fn watch(&self, doing: &'static str, text: &str) -> Result<Vec<Option<String>>, InstanceError> {
        self.watch_in(None, doing, text).await
    }

    /// Like [`Self::watch`], in a given database. The default is `postgres`, or `template1` if that is gone.
    pub async fn watch_in(
        &self,
        database: Option<&str>,
        doing: &'static str,
        text: &str,
    ) -> Result<Vec<Option<String>>, InstanceError> {
        let (config, database, text) = (self.config(), database.map(str::to_string), text.to_string());
        let call = async {
            let turn = Arc::clone(&self.watching).lock_owned().await;
            // The task outlives a caller that gives up, and keeps the turn. A backend that waits for a lock on a catalog or for a hung disk
            // does not notice that its client has left. Without the turn, each call would take one more connection slot.
            let session = tokio::spawn(async move {
                let _turn = turn;
                let sql = connect(&config, database.as_deref()).await?;
                sql.values_within(doing, &text, Duration::MAX).await
            });
            session.await.map_err(|error| InstanceError::SqlAnswer { doing, answer: error.to_string() })?
        };
        let too_slow = InstanceError::SqlTooSlow { doing, waited: WATCH_TIME_MAX };
        tokio::time::timeout(stretch(WATCH_TIME_MAX), call).await.map_err(|_| too_slow)?
    }
}

async fn connect(config: &InstanceConfig, database: Option<&str>) -> Result<Sql, InstanceError> {
    match log_in(config, database.unwrap_or("postgres")).await {
        Err(NoConnection::Other(error)) if database.is_none() && error.lacks_database() => {
            Ok(log_in(config, "template1").await?)
        }
        done => Ok(done?),
    }
}

/// Unlike the probe's login, this one gives up when no connection slot is free.
async fn log_in(config: &InstanceConfig, database: &str) -> Result<Sql, NoConnection> {
    match Sql::log_in_without_deadline(config, database, SUPERUSER, SETTINGS).await {
        Err(NoConnection::Other(error)) if error.refuses_role() => {
            Sql::log_in_without_deadline(config, database, OWN_SUPERUSER, SETTINGS).await
        }
        done => done,
    }
}
