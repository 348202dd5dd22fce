//! Lists the running queries of clients with their blockers, and cancels one. pgstead's own sessions and WAL senders are never touched.

use super::query_text::{RAW_BYTES, Raw, hex_of, text_of};
use crate::instance::connection::role_names::{GATEWAY_ROLE, OWN_SUPERUSER, REPLICATION_ROLE, REWIND_ROLE};
use crate::instance::{Instance, InstanceError};
use pgstead_types::queries::{BackendSeen, CancelAsked, CancelObstacle, CancelOutcome, QueriesSeen};
use pgstead_types::spec::clients::address_in_subject;
use serde::Deserialize;
use std::net::IpAddr;

/// The most backends in a list. Blockers come first.
const LISTED_MAX: usize = 300;
/// The most waiting backends whose blockers are looked up. Each call of `pg_blocking_pids` briefly locks the whole lock table.
const WAITERS_MAX: usize = 200;
/// The most blockers of one backend. A queue of N exclusive waiters has N² / 2 in all.
const BLOCKERS_MAX: usize = 20;

/// The SQL for whether a commit can wait for standbys.
const HAS_SYNC_SET: &str = "NOT pg_is_in_recovery() AND current_setting('synchronous_standby_names') <> ''";

/// The backends of clients. Any client can call itself `pgstead`, so that name counts only for a superuser on the Unix socket.
///
/// Postgres reports success for a commit whose wait for standbys is cancelled. A cancel can also reach a commit that begins just after the
/// check, and the session may hide Postgres' warning. So on a primary with a sync set, only a gateway may cancel, and only for its own
/// clients. It then withholds such a success. Pools use the Unix socket.
fn clients() -> String {
    format!(
        "SELECT a.*, gateway_dn, (extract(epoch FROM backend_start) * 1000000)::bigint AS started_us, \
           (extract(epoch FROM query_start) * 1000000)::bigint AS query_started_us, \
           CASE WHEN wait_event = 'SyncRep' THEN 'waits_for_standbys' \
             WHEN starts_with(state, 'idle') THEN 'idle' \
             WHEN gateway_dn IS NOT NULL OR (client_addr IS NULL AND NOT rolsuper) THEN NULL \
             WHEN {HAS_SYNC_SET} THEN 'direct' END AS obstacle \
         FROM pg_stat_activity a LEFT JOIN pg_roles r ON r.oid = usesysid \
         LEFT JOIN (SELECT pid, client_dn AS gateway_dn FROM pg_stat_ssl WHERE starts_with(client_dn, '/O=gateway/')) s USING (pid) \
         WHERE backend_type = 'client backend' AND state IS NOT NULL \
           AND coalesce(usename, '') NOT IN ('{OWN_SUPERUSER}', '{REPLICATION_ROLE}', '{REWIND_ROLE}', '{GATEWAY_ROLE}') \
           AND NOT (coalesce(rolsuper, false) AND client_addr IS NULL AND application_name = 'pgstead')"
    )
}

fn list_query() -> String {
    let (clients, text) = (clients(), text_of("query"));
    let [role, database, application] = ["usename", "datname", "application_name"].map(hex_of);
    format!(
        "{RAW_BYTES}; WITH clients AS MATERIALIZED ({clients}), \
         waits AS MATERIALIZED (SELECT pid, ARRAY(SELECT one FROM unnest(pg_blocking_pids(pid)) AS one \
             LEFT JOIN clients c ON c.pid = one GROUP BY one \
             ORDER BY bool_or(wait_event_type IS NOT DISTINCT FROM 'Lock'), one LIMIT {BLOCKERS_MAX}) AS blocked_by \
           FROM (SELECT pid FROM clients WHERE wait_event_type = 'Lock' ORDER BY query_start LIMIT {WAITERS_MAX}) oldest), \
         blockers AS MATERIALIZED (SELECT DISTINCT unnest(blocked_by) AS pid FROM waits), \
         busy AS (SELECT *, pid IN (SELECT pid FROM blockers) AS blocks FROM clients LEFT JOIN waits USING (pid) \
           WHERE state <> 'idle' OR pid IN (SELECT pid FROM blockers)), \
         listed AS (SELECT * FROM busy ORDER BY blocks DESC, (blocks AND wait_event_type = 'Lock') IS TRUE, blocked_by IS NULL, \
           xact_start, pid LIMIT {LISTED_MAX}) \
         SELECT json_build_object('at_us', (extract(epoch FROM clock_timestamp()) * 1000000)::bigint, \
           'idle', (SELECT count(*) FROM clients) - (SELECT count(*) FROM busy), \
           'left_out', (SELECT count(*) FROM busy) - (SELECT count(*) FROM listed), \
           'others', ARRAY(SELECT json_build_array(pid, CASE WHEN backend_type IN ('autovacuum worker', 'startup', 'walsender') \
               THEN backend_type WHEN backend_type = 'client backend' THEN 'session' ELSE 'background worker' END) \
             FROM pg_stat_activity JOIN blockers USING (pid) WHERE pid NOT IN (SELECT pid FROM listed)), \
           'rows', ARRAY(SELECT json_build_object('pid', pid, 'started_us', started_us, 'role', {role}, 'database', {database}, \
             'application', {application}, 'peer', split_part(host(client_addr), '%', 1), 'subject', gateway_dn, 'state', state, \
             'wait_type', wait_event_type, 'wait', wait_event, 'query_started_us', query_started_us, \
             'transaction_started_us', (extract(epoch FROM xact_start) * 1000000)::bigint, \
             'state_changed_us', (extract(epoch FROM state_change) * 1000000)::bigint, 'text', {text}, \
             'fills_buffer', coalesce(octet_length(query) + 4 >= pg_size_bytes(current_setting('track_activity_query_size')), false), \
             'blocked_by', coalesce(blocked_by, '{{}}'), 'obstacle', obstacle) FROM listed))"
    )
}

/// One statement checks and signals, which leaves the backend the least time to move on.
fn cancel_query(asked: CancelAsked) -> String {
    let (clients, CancelAsked { pid, started_us, .. }) = (clients(), asked);
    let moved_on =
        asked.query_started_us.map_or("false".into(), |us| format!("query_started_us IS DISTINCT FROM {us}"));
    // A terminated backend sends its client no success, even in a wait for standbys.
    let (obstacle, signal) = match asked.ends_backend {
        true => ("false".to_string(), "pg_terminate_backend"),
        false => (format!("obstacle IS NOT NULL OR ({HAS_SYNC_SET})"), "pg_cancel_backend"),
    };
    format!(
        "SELECT CASE WHEN {moved_on} THEN to_json('other_query'::text) \
           WHEN {obstacle} THEN json_build_object('refused', coalesce(obstacle, 'direct')) \
           WHEN {signal}(pid) THEN to_json('signalled'::text) END \
         FROM ({clients}) clients WHERE pid = {pid} AND started_us = {started_us}"
    )
}

#[derive(Deserialize)]
struct Answer {
    at_us: i64,
    idle: u32,
    left_out: u32,
    others: Vec<(u32, String)>,
    rows: Vec<Row>,
}

#[derive(Deserialize)]
struct Row {
    pid: u32,
    started_us: i64,
    role: Raw,
    database: Raw,
    application: Raw,
    peer: Option<IpAddr>,
    subject: Option<String>,
    state: String,
    wait_type: Option<String>,
    wait: Option<String>,
    query_started_us: Option<i64>,
    transaction_started_us: Option<i64>,
    state_changed_us: Option<i64>,
    text: Raw,
    /// Postgres has cut the text at `track_activity_query_size`.
    fills_buffer: bool,
    blocked_by: Vec<u32>,
    obstacle: Option<CancelObstacle>,
}

impl From<Row> for BackendSeen {
    fn from(row: Row) -> Self {
        let (text, is_cut) = row.text.as_statement();
        Self {
            pid: row.pid,
            started_us: row.started_us,
            role: row.role.as_name(),
            database: row.database.as_name(),
            application: row.application.as_name(),
            client: row.subject.as_deref().map_or(row.peer, address_in_subject),
            state: row.state,
            wait_type: row.wait_type,
            wait: row.wait,
            query_started_us: row.query_started_us,
            transaction_started_us: row.transaction_started_us,
            state_changed_us: row.state_changed_us,
            text,
            text_is_cut: is_cut || row.fills_buffer,
            blocked_by: row.blocked_by,
            cannot_cancel: row.obstacle,
        }
    }
}

impl Instance {
    /// The backends of clients that are not idle or that block another, on a primary or a standby.
    pub async fn queries(&self) -> Result<QueriesSeen, InstanceError> {
        let doing = "list the queries";
        let text = self.watch(doing, &list_query()).await?.into_iter().flatten().next().unwrap_or_default();
        let Answer { at_us, idle, left_out, others, rows } = serde_json::from_str(&text)
            .map_err(|error| InstanceError::SqlAnswer { doing, answer: error.to_string() })?;
        let backends = rows.into_iter().map(BackendSeen::from).collect();
        Ok(QueriesSeen { at_us, backends, left_out, idle, other_blockers: others })
    }

    /// A primary with a sync set refuses every cancel: with [`CancelObstacle::Direct`], unless there is another obstacle. After an error
    /// the signal may still be sent.
    pub async fn cancel_query(&self, asked: CancelAsked) -> Result<CancelOutcome, InstanceError> {
        let doing = "cancel a query";
        match self.watch(doing, &cancel_query(asked)).await?.into_iter().flatten().next() {
            Some(text) => serde_json::from_str(&text).map_err(|_| InstanceError::SqlAnswer { doing, answer: text }),
            None => Ok(CancelOutcome::Gone),
        }
    }
}
