//! Reads what the active sessions wait for at one instant. The daemon adds these readings up to a history.

use super::statistics::{as_base64, from_base64, is_client, to_base64};
use crate::instance::{Instance, InstanceError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

const TIME_MAX: Duration = Duration::from_secs(1);
/// Each group has a text of up to 1000 bytes.
const GROUPS_MAX: usize = 30;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ActiveSessions {
    /// The number of active sessions and parallel workers for each wait event, such as `IO:DataFileRead`. `CPU` stands for none.
    pub waits: BTreeMap<String, u32>,
    /// The largest groups among them.
    pub groups: Vec<ActiveGroup>,
    /// The clients' sessions, busy or idle.
    pub sessions: u32,
    /// The sessions that Postgres admits for roles without a reserve.
    pub sessions_max: u32,
    /// How long the oldest request for a lock has waited, if that is a second or more.
    pub lock_wait_ms: Option<f64>,
    /// How long each standby that commits may wait for has lately taken to flush, shortest first.
    pub standby_flushes_ms: Vec<f64>,
    /// How long the youngest of several commits has waited for standbys, if that is a second or more. A silent standby has no flush time.
    pub commit_wait_ms: Option<f64>,
    pub oldest_snapshot: Option<OldestSnapshot>,
}

/// The sessions that run one statement, and have one wait event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveGroup {
    pub wait: String,
    pub sessions: u32,
    pub database_oid: u32,
    /// Postgres has none without `pg_stat_statements`, nor while the parser waits for the lock of a table.
    pub query_id: Option<i64>,
    #[serde(deserialize_with = "from_base64", serialize_with = "to_base64")]
    pub database: String,
    #[serde(deserialize_with = "from_base64", serialize_with = "to_base64")]
    pub text: String,
}

/// The client's transaction that keeps the most old rows from vacuum.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OldestSnapshot {
    pub pid: u32,
    #[serde(deserialize_with = "from_base64", serialize_with = "to_base64")]
    pub database: String,
    pub age_ms: f64,
    /// The transaction IDs that Postgres has given out since.
    pub xids: u32,
}

/// `pg_locks` stops all lockers for a moment, so it is read only if a statement is old enough to have waited long.
/// A `VACUUM` has a snapshot that holds nothing back, so its progress row excludes it.
fn query() -> String {
    let is_client = is_client();
    let [database, text] = ["(SELECT datname FROM pg_database WHERE oid = datid)", "query"].map(as_base64);
    let ms_since = |time: &str| format!("extract(epoch FROM clock_timestamp() - {time}) * 1000");
    let (lock_wait, commit_wait, age) =
        (ms_since("min(waitstart)"), ms_since("max(query_start)"), ms_since("xact_start"));
    format!(
        "WITH backends AS MATERIALIZED (SELECT *, {is_client} AS is_client FROM pg_stat_get_activity(NULL)), \
         active AS MATERIALIZED (SELECT datid, nullif(query_id, 0) AS query_id, query, query_start, \
           coalesce(wait_event_type || ':' || wait_event, 'CPU') AS wait FROM backends \
           WHERE state = 'active' AND (is_client OR backend_type = 'parallel worker')) \
         SELECT json_build_object( \
           'waits', (SELECT coalesce(json_object_agg(wait, sessions), '{{}}') \
             FROM (SELECT wait, count(*) AS sessions FROM active GROUP BY wait) one), \
           'groups', ARRAY(SELECT json_build_object('wait', wait, 'sessions', sessions, 'database_oid', datid::bigint, \
               'query_id', query_id, 'database', {database}, 'text', {text}) \
             FROM (SELECT wait, datid, query_id, min(query COLLATE \"C\") AS query, count(*) AS sessions FROM active WHERE datid IS NOT NULL \
               GROUP BY wait, datid, query_id, CASE WHEN query_id IS NULL THEN query COLLATE \"C\" END \
               ORDER BY sessions DESC LIMIT {GROUPS_MAX}) one), \
           'sessions', (SELECT count(*) FROM backends WHERE is_client), \
           'sessions_max', current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int \
             - coalesce(current_setting('reserved_connections', true)::int, 0), \
           'lock_wait_ms', CASE WHEN EXISTS (SELECT FROM active WHERE starts_with(wait, 'Lock:') AND query_start < now() - interval '1 s') \
             THEN (SELECT {lock_wait} FROM pg_locks WHERE waitstart < now() - interval '1 s') END, \
           'standby_flushes_ms', ARRAY(SELECT extract(epoch FROM flush_lag) * 1000 FROM pg_stat_get_wal_senders() \
             WHERE sync_state <> 'async' AND flush_lag IS NOT NULL ORDER BY flush_lag), \
           'commit_wait_ms', (SELECT {commit_wait} FROM active WHERE wait = 'IPC:SyncRep' \
             HAVING count(*) > 1 AND max(query_start) < now() - interval '1 s'), \
           'oldest_snapshot', (SELECT json_build_object('pid', pid, 'database', {database}, 'age_ms', {age}, 'xids', greatest(xids, 0)) \
             FROM (SELECT *, greatest(age(backend_xmin), age(backend_xid)) AS xids FROM backends) one \
             WHERE is_client AND xids IS NOT NULL AND xact_start IS NOT NULL \
               AND pid NOT IN (SELECT pid FROM pg_stat_get_progress_info('VACUUM')) ORDER BY xids DESC, xact_start LIMIT 1))"
    )
}

impl Instance {
    /// Takes at most a second, on the kept connection.
    pub async fn active_sessions(&self) -> Result<ActiveSessions, InstanceError> {
        let doing = "sample the active sessions";
        let answer = self.query_periodically(doing, &[&query()], TIME_MAX).await?.pop().flatten().unwrap_or_default();
        // The answer holds clients' statements, so the error leaves it out.
        serde_json::from_str(&answer).map_err(|error| InstanceError::SqlAnswer { doing, answer: error.to_string() })
    }
}
