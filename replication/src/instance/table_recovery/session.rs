//! SQL on the copy and on the running cluster. A statement has no deadline, because its time grows with the data.

use crate::instance::InstanceError;
use crate::remote::{Remote, RemoteError};
use pgstead_types::server_address::ServerAddress;
use pgstead_types::text::shortened;
use serde::de::DeserializeOwned;
use tokio_postgres::{Client, SimpleQueryMessage};

pub(super) type Result<T = ()> = std::result::Result<T, InstanceError>;

/// Both sides must print and read each value alike. The replica role keeps event triggers out of the superuser's statements.
pub(super) const SAME_TEXT: &str =
    "SET datestyle = ISO; SET intervalstyle = postgres; SET timezone = UTC; SET lc_monetary = 'C';
    SET extra_float_digits = 3; SET xmloption = content; SET array_nulls = on; SET quote_all_identifiers = off; SET bytea_output = hex;
    SET session_replication_role = replica";

/// Owners can create types in `pg_temp`, so it comes last. A lock that the load waits for blocks the application's queries too.
const IN_CLUSTER: &str = "SET role = none; SET search_path = pg_catalog, pg_temp; SET synchronous_commit = on; SET lock_timeout = '3s';
    SET check_function_bodies = off; SET row_security = on; SET default_tablespace = '';
    SELECT set_config(name, '0', false) FROM pg_settings WHERE name IN ('jit', 'idle_session_timeout', 'transaction_timeout')";

/// The SQLSTATEs, or their classes, of errors that another attempt may not meet: lost sessions, deadlocks, and locks.
const PASSING: [&str; 5] = ["08", "25", "40", "55P03", "57"];

/// A reason why the objects cannot come back. Another attempt would meet it too.
pub(super) fn obstacle(why: String) -> InstanceError {
    InstanceError::ObjectRefused { why }
}

#[derive(Clone, Copy)]
pub(super) enum Session<'a> {
    Copy(&'a Client),
    Cluster(&'a Client),
}

impl<'a> Session<'a> {
    pub fn client(self) -> &'a Client {
        let (Self::Copy(client) | Self::Cluster(client)) = self;
        client
    }

    /// Makes Postgres' refusal an [`obstacle`]. `doing` completes "cannot …".
    pub fn failed(self, doing: &str, error: tokio_postgres::Error) -> InstanceError {
        let is_copy = matches!(self, Self::Copy(_));
        let passes = |code: &str| PASSING.iter().any(|start| code.starts_with(start)) || (is_copy && code == "42501");
        if let Some(said) = error.as_db_error().filter(|said| !passes(said.code().code())) {
            let hint = said.hint().map(|hint| format!(". {hint}")).unwrap_or_default();
            return obstacle(shortened(&format!("cannot {doing}: {}{hint}", said.message())));
        }
        InstanceError::Sql { doing: if is_copy { "read the copy" } else { "load the objects" }, error }
    }

    /// Runs statements, and returns the values in the first column that are not NULL.
    pub async fn run(self, doing: &str, text: &str) -> Result<Vec<String>> {
        let messages = self.client().simple_query(text).await.map_err(|error| self.failed(doing, error))?;
        let first = |message| match message {
            SimpleQueryMessage::Row(row) => row.try_get(0).ok().flatten().map(str::to_string),
            _ => None,
        };
        Ok(messages.into_iter().filter_map(first).collect())
    }

    /// Runs a query whose columns are named after the fields of `T`.
    pub async fn rows<T: DeserializeOwned>(self, doing: &'static str, query: &str) -> Result<Vec<T>> {
        let rows = self.run(doing, &format!("SELECT to_json(answer) FROM ({query}) answer")).await?;
        let unexpected = |error: serde_json::Error| InstanceError::SqlAnswer { doing, answer: error.to_string() };
        rows.iter().map(|row| serde_json::from_slice(row.as_bytes()).map_err(unexpected)).collect()
    }
}

/// Logs in to a database on the running cluster's leader. `None` if the database does not exist.
pub(super) async fn enter(cluster: &ServerAddress, database: &str) -> Result<Option<Remote>> {
    let is_missing = |error: &RemoteError| error.code() == Some("3D000");
    let remote = match Remote::connect_to_primary(&cluster.with_database(database)).await {
        Ok(remote) => remote,
        Err(RemoteError::NoPrimary(each)) if each.iter().any(is_missing) => return Ok(None),
        Err(error) if is_missing(&error) => return Ok(None),
        Err(error) => return Err(unreachable_cluster(error)),
    };
    remote.rows("prepare the session", &format!("{IN_CLUSTER}; {SAME_TEXT}")).await.map_err(unreachable_cluster)?;
    Ok(Some(remote))
}

/// Logs in to read and change the shared catalogs. It ends the login's other sessions, which an earlier attempt may have left.
pub(super) async fn enter_alone(cluster: &ServerAddress) -> Result<Remote> {
    const OTHERS: &str = "FROM pg_stat_activity WHERE usename = session_user AND pid <> pg_backend_pid() AND backend_type = 'client backend'";
    for database in ["postgres", "template1"] {
        let Some(remote) = enter(cluster, database).await? else { continue };
        let doing = "end an earlier attempt";
        let end = format!("SELECT pg_terminate_backend(pid, 20000) {OTHERS}");
        remote.rows(doing, &end).await.map_err(unreachable_cluster)?;
        return match remote.value(doing, &format!("SELECT pid {OTHERS}")).await.map_err(unreachable_cluster)? {
            None => Ok(remote),
            Some(pid) => {
                Err(InstanceError::Source { why: format!("backend {pid} of an earlier attempt has not ended") })
            }
        };
    }
    Err(obstacle("the cluster has neither the database postgres nor template1; create one of them".into()))
}

pub(super) fn unreachable_cluster(error: RemoteError) -> InstanceError {
    InstanceError::Source { why: error.to_string() }
}

/// An SQL constant of type `oid[]`.
pub(super) fn oid_array(oids: &[u32]) -> String {
    format!("'{{{}}}'::oid[]", Vec::from_iter(oids.iter().map(u32::to_string)).join(","))
}
