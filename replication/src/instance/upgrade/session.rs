//! Superuser sessions for an upgrade. Their statements have no practical deadline, because the time depends on the size of the schema.
//! The caller ends a step by dropping its future.

use crate::instance::connection::local_sql::Sql;
use crate::instance::{InstanceConfig, InstanceError};
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio_postgres::error::Severity;

pub(super) const STEP_TIME_MAX: Duration = Duration::from_hours(7 * 24);

pub(super) struct Session(pub Sql);

#[derive(Clone, Debug, serde::Deserialize)]
pub(super) struct Database {
    pub oid: u32,
    pub name: String,
}

impl Session {
    /// Connects to a database in which the shared catalogs can be read.
    pub async fn shared(config: &InstanceConfig) -> Result<Self, InstanceError> {
        Ok(Self(Sql::connect(config).await?))
    }

    pub async fn open(config: &InstanceConfig, database: &str) -> Result<Self, InstanceError> {
        Ok(Self(Sql::try_connect_to(config, database).await?))
    }

    /// Runs statements, and returns the values in the first column that are not NULL.
    pub async fn run(&self, doing: &'static str, text: &str) -> Result<Vec<String>, InstanceError> {
        Ok(self.0.values_within(doing, text, STEP_TIME_MAX).await?.into_iter().flatten().collect())
    }

    /// Works like [`Session::run`]. The inner error is Postgres' message if it has refused a statement.
    pub async fn attempt(&self, doing: &'static str, text: &str) -> Result<Result<Vec<String>, String>, InstanceError> {
        let done = self.run(doing, text).await;
        if let Err(InstanceError::Sql { error, .. }) = &done
            && let Some(refusal) = error.as_db_error().filter(|said| said.parsed_severity() == Some(Severity::Error))
        {
            return Ok(Err(refusal.message().to_string()));
        }
        done.map(Ok)
    }

    /// Runs a query whose columns are named after the fields of `T`.
    pub async fn rows<T: DeserializeOwned>(&self, doing: &'static str, query: &str) -> Result<Vec<T>, InstanceError> {
        let rows = self.run(doing, &format!("SELECT to_json(answer) FROM ({query}) answer")).await?;
        let unexpected = |error: serde_json::Error| InstanceError::SqlAnswer { doing, answer: error.to_string() };
        rows.iter().map(|row| serde_json::from_str(row).map_err(unexpected)).collect()
    }

    pub async fn row<T: DeserializeOwned>(&self, doing: &'static str, query: &str) -> Result<T, InstanceError> {
        self.rows(doing, query).await?.pop().ok_or(InstanceError::SqlAnswer { doing, answer: "no row".to_string() })
    }

    pub async fn checkpoint(&self) -> Result<(), InstanceError> {
        self.run("write a checkpoint", "CHECKPOINT").await.map(drop)
    }

    pub async fn databases(&self) -> Result<Vec<Database>, InstanceError> {
        let query =
            "SELECT oid::int8, datname AS name FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY 2";
        self.rows("list the databases", query).await
    }
}
