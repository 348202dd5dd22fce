//! Makes up for autovacuum's counters, which Postgres does not replicate and forgets in a crash.
//!
//! The visibility map is replicated, and shows the tables that have changed since their last vacuum. `ANALYZE` counts their dead rows
//! again, and autovacuum goes on from there. Nothing restores the count of inserted rows, so such tables are vacuumed here.
//! So are TOAST tables, which Postgres never analyzes.

use crate::instance::connection::local_sql::Sql;
use crate::instance::{Instance, InstanceError};
use pgstead_types::Tick;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The tables of one call. Each takes an entry of the lock table for a moment.
const TABLES_PER_PAGE: u32 = 250;
/// A smaller table is vacuumed at once, so that the next promotion passes it by. A catalog needs this many changed pages for any work.
const FEW_PAGES: u32 = 128;
/// How often the work looks for a session that it holds up. Autovacuum gives way after `deadlock_timeout`, which is 1 s.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Postgres resets the cost balance of `vacuum_cost_delay` for each statement, so the daemon itself must rest between small tables.
const REST_PER_WORK: u32 = 3;
const REST_MAX: Duration = Duration::from_secs(1);
/// The limit for the statement on one table.
const TABLE_TIME_MAX: Duration = Duration::from_hours(24);

/// The delay is longer than autovacuum's, whose workers run beside this one. A statement ends when the daemon has gone.
const SETTINGS: &str = "SET vacuum_cost_delay = '5ms'; SET vacuum_cost_limit = 200; SET lock_timeout = '100ms'; \
    SET client_connection_check_interval = '1s'; SET client_min_messages = error";

/// The function of `pg_visibility` exists only inside this transaction, and event triggers do not see it.
const WITH_VISIBILITY: &str = "SET LOCAL session_replication_role = replica; \
    CREATE FUNCTION pg_temp.map(regclass, OUT visible int8, OUT frozen int8) \
    AS '$libdir/pg_visibility', 'pg_visibility_map_summary' LANGUAGE C STRICT";

/// How far one call has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Recounted {
    /// The tables up to this OID are done. `None` if all are.
    pub more_after: Option<u32>,
    /// The OID of the table whose work gave way to a client.
    pub gave_way_at: Option<u32>,
    pub tables: u32,
}

/// Lists the next tables in the order of their OIDs. Those that need work have a `+` before the OID. A table needs none if autovacuum
/// is off for it, or if its rows have been counted in this run of Postgres. A former leader still has the times of its earlier run.
/// Locked tables count as changed, because their size cannot be read. A TOAST table without options has those of its table.
fn page(after: u32, visible: &str) -> String {
    format!(
        "SELECT CASE WHEN NOT current_setting('autovacuum')::bool OR EXISTS (SELECT FROM pg_options_to_table(coalesce(reloptions, \
               (SELECT main.reloptions FROM pg_depend, pg_class main WHERE page.relkind = 't' AND classid = 'pg_class'::regclass \
                AND objid = page.oid AND deptype = 'i' AND main.oid = refobjid LIMIT 1))) \
             WHERE CASE WHEN option_name = 'autovacuum_enabled' THEN NOT option_value::bool END) \
           OR pg_postmaster_start_time() < CASE relkind \
             WHEN 't' THEN greatest(pg_stat_get_last_vacuum_time(oid), pg_stat_get_last_autovacuum_time(oid)) \
             ELSE greatest(pg_stat_get_last_analyze_time(oid), pg_stat_get_last_autoanalyze_time(oid)) END THEN '' \
           WHEN oid IN (SELECT relation FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND relation IS NOT NULL) THEN '+' \
           WHEN pg_relation_size(oid) / current_setting('block_size')::int - {visible} \
             >= greatest(CASE WHEN oid < 16384 THEN {FEW_PAGES} ELSE 1 END, \
               CASE relkind WHEN 't' THEN relpages * current_setting('autovacuum_vacuum_scale_factor')::float8 END) \
           THEN '+' ELSE '' END || oid \
         FROM (SELECT oid, relkind, relpages, reloptions FROM pg_class \
           WHERE relkind IN ('r', 'm', 't') AND relpersistence <> 't' AND oid > {after} \
           ORDER BY oid LIMIT {TABLES_PER_PAGE}) AS page ORDER BY oid"
    )
}

impl Instance {
    /// Works through the next tables of a primary's database. Begin with 0. It gives way to a session that waits for one of its locks,
    /// and to one that drops, renames or copies the database.
    pub async fn recount_tables(&self, database: &str, after: u32) -> Result<Recounted, InstanceError> {
        let config = self.config();
        let sql = Sql::try_connect_to(&config, database).await?;
        let ids = format!(
            "{SETTINGS}; SELECT pg_backend_pid() UNION ALL SELECT oid::int8 FROM pg_database WHERE datname = current_database()"
        );
        let ids = sql.values("prepare the count of dead rows", &ids).await?;
        let [Some(pid), Some(oid)] = &ids[..] else { return Err(InstanceError::NotRunning) };
        let listed = list_page(&sql, after).await?;
        let more_after = listed.last().map(|(oid, _)| *oid).filter(|_| listed.len() == TABLES_PER_PAGE as usize);
        let changed = Vec::from_iter(listed.iter().filter(|(_, has_changed)| *has_changed).map(|(oid, _)| *oid));
        let done =
            Recounted { more_after, gave_way_at: None, tables: u32::try_from(changed.len()).unwrap_or(u32::MAX) };
        if changed.is_empty() {
            return Ok(done);
        }
        let (watcher, current) = (Sql::connect(&config).await?, AtomicU32::new(changed[0]));
        let work = async {
            for table in &changed {
                current.store(*table, Ordering::Relaxed);
                let begun = Tick::now();
                match recount(&sql, *table).await {
                    Ok(true) => {}
                    Ok(false) => return Ok(false),
                    Err(error) if sql.is_closed() => return Err(error),
                    // The table may be gone, or a function of its index may fail. Autovacuum would go on too.
                    Err(_) => tracing::info!(?database, oid = table, "cannot analyze a table; see the log of Postgres"),
                }
                tokio::time::sleep((Tick::now().since(begun) * REST_PER_WORK).min(REST_MAX)).await;
            }
            Ok(true)
        };
        let ended = tokio::select! {
            ended = work => ended,
            seen = until_in_the_way(&watcher, pid, oid) => {
                sql.cancel().await;
                seen.map(|()| false)
            }
        };
        let at = current.load(Ordering::Relaxed);
        let tables = u32::try_from(changed.partition_point(|table| *table < at)).unwrap_or(u32::MAX);
        Ok(if ended? { done } else { Recounted { more_after: Some(at - 1), gave_way_at: Some(at), tables } })
    }
}

/// Without `pg_visibility`, every table that has pages counts as changed.
async fn list_page(sql: &Sql, after: u32) -> Result<Vec<(u32, bool)>, InstanceError> {
    let doing = "list the changed tables";
    let has_map = sql.values(doing, &format!("BEGIN; {WITH_VISIBILITY}")).await.is_ok();
    let text = match has_map {
        true => format!("{}; ROLLBACK", page(after, "(pg_temp.map(oid)).visible")),
        false => format!("ROLLBACK; {}", page(after, "0")),
    };
    let rows = sql.values_within(doing, &text, Duration::from_secs(60)).await?;
    Ok(rows.iter().flatten().filter_map(|row| Some((row.parse().ok()?, row.starts_with('+')))).collect())
}

/// Returns false if a client's lock has kept `ANALYZE` out.
async fn recount(sql: &Sql, table: u32) -> Result<bool, InstanceError> {
    let doing = "count the dead rows of a table";
    let name = format!("SELECT oid::regclass::text FROM pg_class WHERE oid = {table}");
    let Some(name) = sql.value(doing, &name).await? else { return Ok(true) };
    match sql.values_within(doing, &format!("ANALYZE {name}"), TABLE_TIME_MAX).await {
        Err(InstanceError::Sql { error, .. })
            if error.code() == Some(&tokio_postgres::error::SqlState::LOCK_NOT_AVAILABLE) =>
        {
            return Ok(false);
        }
        analyzed => drop(analyzed?),
    }
    // `ANALYZE` has renewed both counts of pages. Changed pages without dead rows come from inserts. A table that is mostly dead needs a
    // second `ANALYZE`, because a vacuum guesses the rows of the pages that it skips from the density that the first has found.
    let options = format!(
        "SELECT CASE WHEN relkind = 't' THEN '' WHEN pg_stat_get_dead_tuples(oid) > reltuples THEN 'ANALYZE, ' \
           WHEN coalesce((SELECT option_value FROM pg_options_to_table(reloptions) WHERE option_name = 'autovacuum_vacuum_insert_threshold'), \
             current_setting('autovacuum_vacuum_insert_threshold')) = '-1' THEN NULL \
           WHEN relpages - relallvisible > relpages * current_setting('autovacuum_vacuum_insert_scale_factor')::float8 \
           AND (relpages < {FEW_PAGES} OR pg_stat_get_dead_tuples(oid) < (relpages - relallvisible) / 10) THEN '' END \
         FROM pg_class WHERE oid = {table}"
    );
    if let Some(options) = sql.value(doing, &options).await? {
        // A truncation would lock the clients out.
        let vacuum = format!("VACUUM ({options}SKIP_LOCKED, TRUNCATE false, PARALLEL 0) {name}");
        sql.values_within(doing, &vacuum, TABLE_TIME_MAX).await?;
    }
    Ok(true)
}

async fn until_in_the_way(watcher: &Sql, pid: &str, database: &str) -> Result<(), InstanceError> {
    let query = format!(
        "SELECT EXISTS (SELECT FROM pg_locks WHERE (NOT granted AND {pid} = ANY (pg_blocking_pids(pid))) \
         OR (classid = 'pg_database'::regclass AND objid = {database} AND mode IN ('ShareLock', 'AccessExclusiveLock')))"
    );
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        if watcher.value("look for sessions that wait", &query).await?.as_deref() == Some("t") {
            return Ok(());
        }
    }
}
