//! Reads what a planned stop or change of leader would affect: open and prepared transactions, logical slots, unlogged tables, and roles
//! with a weaker `synchronous_commit`.

use super::unlogged_tables::count_unlogged;
use crate::instance::connection::local_sql::Sql;
use crate::instance::connection::role_names::{GATEWAY_ROLE, REWIND_ROLE};
use crate::instance::{Instance, InstanceError};
use pgstead_types::majors;
use pgstead_types::sessions::{LONG_TRANSACTION_MS, PREPARED_NAMED_MAX, SessionsSeen};
use pgstead_types::slots::SLOTS_SHOWN_MAX;

/// Lists up to ten roles, databases and subscriptions with a weaker `synchronous_commit`. Postgres stores the value as it was written, so
/// `true`, `yes` and `1` also mean `on`.
const ASYNC_COMMITS: &str = "SELECT who || ' (' || lower(value) || ')' FROM ( \
    SELECT coalesce('role ' || quote_ident(rolname), 'every role') || coalesce(' in database ' || quote_ident(datname), '') AS who, \
           split_part(setting, '=', 2) AS value \
    FROM pg_db_role_setting CROSS JOIN unnest(setconfig) AS setting \
    LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase \
    WHERE lower(split_part(setting, '=', 1)) = 'synchronous_commit' \
    UNION ALL SELECT 'subscription ' || quote_ident(subname), subsynccommit FROM pg_subscription WHERE subenabled) s \
    WHERE lower(value) NOT IN ('on', 'true', 'yes', '1', 'remote_apply') ORDER BY 1 LIMIT 10";

impl Instance {
    /// Reads the sessions of the running primary, without pgstead's own.
    pub async fn sessions(&self) -> Result<SessionsSeen, InstanceError> {
        let sql = Sql::connect(&self.config()).await?;
        let text = format!(
            "SELECT count(*) || ' ' || count(*) FILTER (WHERE age_ms >= {LONG_TRANSACTION_MS}) || ' ' || \
             coalesce(max(age_ms), 0) FROM (SELECT (extract(epoch FROM clock_timestamp() - xact_start) * 1000)::bigint \
             AS age_ms FROM pg_stat_activity WHERE backend_type = 'client backend' AND application_name <> 'pgstead' \
             AND usename IS DISTINCT FROM '{GATEWAY_ROLE}' AND usename IS DISTINCT FROM '{REWIND_ROLE}') s"
        );
        let counts = sql.value("count the sessions", &text).await?.unwrap_or_default();
        let mut numbers = counts.split(' ').map(|number| number.parse().unwrap_or(0));
        let prepared =
            sql.values("list prepared transactions", "SELECT gid FROM pg_prepared_xacts ORDER BY prepared").await?;
        let slots = sql.values("list the logical slots", &logical_slots(self.config().major)).await?;
        let async_commits = sql.values("list weaker settings of synchronous_commit", ASYNC_COMMITS).await?;
        let unlogged = count_unlogged(&self.config(), &sql).await?;
        Ok(SessionsSeen {
            sessions: numbers.next().unwrap_or(0),
            long_transactions: numbers.next().unwrap_or(0),
            oldest_ms: numbers.next().unwrap_or(0),
            prepared: prepared.len() as u64,
            prepared_names: prepared.into_iter().flatten().take(PREPARED_NAMED_MAX).collect(),
            logical_slots: slots.into_iter().flatten().collect(),
            unlogged_tables: unlogged.tables,
            unlogged_rows: unlogged.rows,
            unchecked_databases: unlogged.unchecked,
            async_commits: async_commits.into_iter().flatten().collect(),
        })
    }
}

/// A query for the logical slots that are expected to survive a change of leader.
fn logical_slots(major: u16) -> String {
    let kept = if majors::SLOT_SYNC.is_in(major) { "failover" } else { "current_setting('wal_level') = 'logical'" };
    format!(
        "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary AND {kept} \
         ORDER BY slot_name LIMIT {SLOTS_SHOWN_MAX}"
    )
}
