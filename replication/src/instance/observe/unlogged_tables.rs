//! Counts unlogged tables. Postgres empties them when it starts as a standby, and pgstead starts every member as a standby.

use crate::instance::connection::local_sql::Sql;
use crate::instance::{InstanceConfig, InstanceError};
use std::time::Duration;

/// The time limit for counting the unlogged tables of all databases. It is short because the caller waits, although each database needs its
/// own connection.
const TIME_MAX: Duration = Duration::from_secs(2);
/// Counts the non-empty unlogged tables of one database, estimates their rows from the statistics, and counts its used unlogged sequences.
/// The `CASE` keeps `pg_sequence_last_value` from other relations, for which it fails.
const COUNT: &str = "SELECT count(*) || ' ' || coalesce(sum(pg_stat_get_live_tuples(oid)), 0) || ' ' || (\
                       SELECT count(*) FROM pg_class s WHERE relpersistence = 'u' \
                       AND CASE WHEN relpersistence = 'u' AND relkind = 'S' THEN pg_sequence_last_value(s.oid) IS NOT NULL END \
                       AND NOT EXISTS (SELECT FROM pg_depend d JOIN pg_class t ON t.oid = d.refobjid \
                         WHERE d.classid = s.tableoid AND d.objid = s.oid AND d.refclassid = t.tableoid AND t.relpersistence = 'u')\
                     ) FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r' AND pg_relation_size(oid) > 0";

/// The number of non-empty unlogged tables, and an estimate of their rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Unlogged {
    pub tables: u64,
    pub rows: u64,
    /// The used unlogged sequences, except those of unlogged tables, which lose their rows at the same time.
    pub sequences: u64,
    /// The number of databases that did not answer in time. For example, `pg_relation_size` waits while a table is being truncated.
    pub unchecked: u64,
}

/// Counts the unlogged tables in all databases of the running primary that answer in time.
pub(crate) async fn count_unlogged(config: &InstanceConfig, sql: &Sql) -> Result<Unlogged, InstanceError> {
    let (answers, unanswered) = sql.of_databases(config, "count unlogged tables", COUNT, usize::MAX, TIME_MAX).await?;
    let mut found = Unlogged { unchecked: unanswered as u64, ..Unlogged::default() };
    for counts in answers {
        let mut numbers = counts.split(' ').map(|number| number.parse().unwrap_or(0));
        found.tables += numbers.next().unwrap_or(0);
        found.rows += numbers.next().unwrap_or(0);
        found.sequences += numbers.next().unwrap_or(0);
    }
    Ok(found)
}
