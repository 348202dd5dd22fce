//! The session in which objects are changed, and the quoting of names and texts for it.

use crate::instance::connection::local_sql::Sql;
use crate::instance::{Instance, InstanceError};
use serde::de::DeserializeOwned;
use std::time::Duration;

/// Making a database copies a template, and a commit waits for standbys.
const STATEMENT_TIME_MAX: Duration = Duration::from_secs(60);
const DOING: &str = "manage roles and databases";

/// A session for statements that people count on: each waits for as many standbys as their own commits do. What they say stays out of logs.
pub async fn session(instance: &Instance, database: Option<&str>) -> Result<Sql, InstanceError> {
    let config = instance.config();
    let sql = match database {
        Some(database) => Sql::try_connect_to(&config, database).await?,
        None => Sql::connect(&config).await?,
    };
    if sql.is_in_recovery().await? {
        return Err(InstanceError::NotAPrimary);
    }
    let own = "SET synchronous_commit = 'on'; SET log_statement = 'none'; SET log_min_duration_statement = -1; \
               SET log_min_error_statement = 'panic'";
    sql.values(DOING, own).await?;
    Ok(sql)
}

pub async fn run(sql: &Sql, statement: &str) -> Result<(), InstanceError> {
    let done = sql.values_within(DOING, statement, STATEMENT_TIME_MAX).await;
    if let Err(InstanceError::SqlTooSlow { .. }) = done {
        // Its session would stay for as long as no standby confirms, and the next attempt's beside it.
        sql.cancel().await;
    }
    done.map(drop)
}

/// One row of JSON.
pub async fn ask<T: DeserializeOwned>(sql: &Sql, question: &str) -> Result<T, InstanceError> {
    let answer = sql.value(DOING, question).await?.unwrap_or_default();
    serde_json::from_str(&answer).map_err(|error| InstanceError::SqlAnswer {
        doing: DOING,
        answer: format!("it is not in the expected format: {error}"),
    })
}

pub fn name(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\"\""))
}

/// Our sessions have `standard_conforming_strings`.
pub fn text(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

pub fn list<'a>(names: impl Iterator<Item = &'a String>) -> String {
    let names: Vec<String> = names.map(|one| text(one)).collect();
    format!("ARRAY[{}]::text[]", names.join(", "))
}
