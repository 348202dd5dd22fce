//! Opens the session that changes roles and databases, and quotes identifiers and literals for it.

use crate::instance::connection::local_sql::Sql;
use crate::instance::{Instance, InstanceError};
use serde::de::DeserializeOwned;
use std::time::Duration;

/// The time limit for a statement that changes roles or databases. It is longer than for other statements, because `CREATE DATABASE` copies
/// a template and each commit waits for standbys.
const STATEMENT_TIME_MAX: Duration = Duration::from_secs(60);
const DOING: &str = "manage roles and databases";

/// Opens a session on the primary whose commits wait for standbys, like those of clients. Its statements stay out of the server log.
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
        // Cancel the statement. Otherwise its backend would wait until a standby acknowledges, and each retry would add another.
        sql.cancel().await;
    }
    done.map(drop)
}

/// Runs a query that returns one JSON value, and parses it.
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

/// Quotes a string literal. Backslashes need no escaping, because pgstead's sessions set `standard_conforming_strings`.
pub fn text(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

pub fn list<'a>(names: impl Iterator<Item = &'a String>) -> String {
    let names: Vec<String> = names.map(|one| text(one)).collect();
    format!("ARRAY[{}]::text[]", names.join(", "))
}
