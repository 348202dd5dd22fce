//! Reads the counters and sessions from which the daemon makes a member's series. Nothing here affects a decision.

use crate::instance::connection::role_names::{GATEWAY_ROLE, MEMBER_NAME, OWN_SUPERUSER, REPLICATION_ROLE, SUPERUSER};
use crate::instance::{Instance, InstanceError};
use base64::Engine;
use serde::{Deserialize, Deserializer, Serialize};
use std::time::Duration;

const TIME_MAX: Duration = Duration::from_secs(2);

/// One reading of a running Postgres. The counters sum up all databases except the one that pgstead's own sessions use.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Statistics {
    pub is_primary: bool,
    /// The start of the postmaster. Counters of different runs cannot be compared.
    pub started: String,
    /// The WAL position that a primary has written, or that a standby has replayed.
    pub wal_bytes: Option<f64>,
    pub commits: Option<f64>,
    pub rollbacks: Option<f64>,
    pub rows_read: Option<f64>,
    pub rows_written: Option<f64>,
    pub blocks_read: Option<f64>,
    pub blocks_hit: Option<f64>,
    pub deadlocks: Option<f64>,
    pub temp_bytes: Option<f64>,
    /// The sessions that have begun.
    #[serde(default)]
    pub logins: Option<f64>,
    pub sessions: f64,
    pub active: f64,
    /// The sessions that have run something in the last 10 s, or have an open transaction.
    #[serde(default)]
    pub working: f64,
    pub idle_in_transaction: f64,
    pub waiting_lock: f64,
    pub waiting_io: f64,
    pub waiting_standby: f64,
    /// The members that stream from this one.
    pub standbys: f64,
    /// The replay lag of the slowest of those members.
    pub standbys_lag_bytes: Option<f64>,
    pub standbys_lag_seconds: Option<f64>,
    /// On a streaming standby: the WAL that its upstream has announced and that it has not replayed.
    pub own_lag_bytes: Option<f64>,
    pub slot_wal_bytes: f64,
    /// Up to ten, the oldest first.
    pub oldest: Vec<OldSession>,
}

/// A client's session with an open transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldSession {
    pub pid: u32,
    #[serde(deserialize_with = "from_base64", serialize_with = "to_base64")]
    pub role: String,
    #[serde(deserialize_with = "from_base64", serialize_with = "to_base64")]
    pub database: String,
    pub application: String,
    pub state: String,
    pub wait: Option<String>,
    pub transaction_age_ms: u64,
    /// Its first 1000 bytes.
    #[serde(deserialize_with = "from_base64", serialize_with = "to_base64")]
    pub query: String,
}

pub(super) fn from_base64<'de, D: Deserializer<'de>>(text: D) -> Result<String, D::Error> {
    let text = String::deserialize(text)?.replace('\n', "");
    let bytes = base64::engine::general_purpose::STANDARD.decode(text).map_err(serde::de::Error::custom)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

pub(super) fn to_base64<S: serde::Serializer>(text: &str, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&base64::engine::general_purpose::STANDARD.encode(text))
}

/// A client's text is in the encoding of its own database. As text, one byte that is not UTF-8 could fail the whole query.
pub(super) fn as_base64(text: &str) -> String {
    format!(r"encode(substring(replace(coalesce({text}::text, ''), '\', '\\')::bytea FOR 1000), 'base64')")
}

/// The condition for a client's row of `pg_stat_get_activity`.
pub(super) fn is_client() -> String {
    format!(
        "backend_type = 'client backend' AND pg_get_userbyid(usesysid) <> '{GATEWAY_ROLE}' \
         AND NOT (application_name = 'pgstead' AND pg_get_userbyid(usesysid) IN ('{SUPERUSER}', '{OWN_SUPERUSER}'))"
    )
}

/// It calls the functions behind most views, which saves their joins.
fn query() -> String {
    let is_client = is_client();
    let [role, database, query] =
        ["pg_get_userbyid(usesysid)", "(SELECT datname FROM pg_database WHERE oid = datid)", "query"].map(as_base64);
    format!(
        "WITH clients AS MATERIALIZED (SELECT * FROM pg_stat_get_activity(NULL) WHERE {is_client}), \
         wal AS MATERIALIZED (SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END AS lsn) \
         SELECT row_to_json(reading) FROM (SELECT NOT pg_is_in_recovery() AS is_primary, pg_postmaster_start_time() AS started, \
           (SELECT lsn - '0/0' FROM wal) AS wal_bytes, counters.*, sessions.*, senders.*, \
           (SELECT coalesce(latest_end_lsn, lsn) - lsn FROM pg_stat_get_wal_receiver(), wal WHERE status = 'streaming') AS own_lag_bytes, \
           (SELECT coalesce(max(lsn - restart_lsn), 0) FROM pg_get_replication_slots(), wal) AS slot_wal_bytes, \
           (SELECT coalesce(json_agg(one), '[]') FROM (SELECT pid, {role} AS role, {database} AS database, \
             coalesce(application_name, '') AS application, coalesce(state, '') AS state, wait_event_type || ':' || wait_event AS wait, \
             greatest(0, extract(epoch FROM clock_timestamp() - xact_start) * 1000)::bigint AS transaction_age_ms, {query} AS query \
             FROM clients WHERE xact_start IS NOT NULL ORDER BY xact_start LIMIT 10) one) AS oldest \
         FROM (SELECT sum(xact_commit) AS commits, sum(xact_rollback) AS rollbacks, sum(tup_returned) AS rows_read, \
             sum(tup_inserted + tup_updated + tup_deleted) AS rows_written, sum(blks_read) AS blocks_read, sum(blks_hit) AS blocks_hit, \
             sum(deadlocks) AS deadlocks, sum(temp_bytes) AS temp_bytes, sum(sessions) AS logins \
             FROM pg_stat_database WHERE datname <> current_database()) counters, \
           (SELECT count(*) AS sessions, count(*) FILTER (WHERE state = 'active') AS active, \
             count(*) FILTER (WHERE state <> 'idle' OR query_start > now() - interval '10 s') AS working, \
             count(*) FILTER (WHERE state LIKE 'idle in%') AS idle_in_transaction, \
             count(*) FILTER (WHERE wait_event_type = 'Lock') AS waiting_lock, count(*) FILTER (WHERE wait_event_type = 'IO') AS waiting_io, \
             count(*) FILTER (WHERE wait_event = 'SyncRep') AS waiting_standby FROM clients) sessions, \
           (SELECT count(*) AS standbys, max(lsn - replay_lsn) AS standbys_lag_bytes, \
             max(coalesce(extract(epoch FROM replay_lag), 0)) AS standbys_lag_seconds \
             FROM pg_stat_get_wal_senders() sender, pg_stat_get_activity(sender.pid), wal \
             WHERE pg_get_userbyid(usesysid) = '{REPLICATION_ROLE}' AND application_name ~ '{MEMBER_NAME}') senders) reading"
    )
}

impl Instance {
    /// Takes at most 2 s, on the kept connection. A new session would cost twenty times as much.
    pub async fn statistics(&self) -> Result<Statistics, InstanceError> {
        let doing = "read the statistics";
        let answer = self.query_periodically(doing, &[&query()], TIME_MAX).await?.pop().flatten().unwrap_or_default();
        // The answer holds clients' statements, so the error leaves it out.
        serde_json::from_str(&answer).map_err(|error| InstanceError::SqlAnswer { doing, answer: error.to_string() })
    }

    /// The size of all databases. Postgres looks at every file for this, so call it rarely.
    pub async fn databases_bytes(&self) -> Result<u64, InstanceError> {
        let doing = "measure the databases";
        let answer = self.watch(doing, "SELECT sum(pg_database_size(oid)) FROM pg_database").await?;
        let answer = answer.into_iter().next().flatten().unwrap_or_default();
        answer.parse().map_err(|_| InstanceError::SqlAnswer { doing, answer })
    }
}
