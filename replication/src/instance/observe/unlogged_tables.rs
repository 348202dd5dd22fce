//! Unlogged tables. Postgres writes no WAL for them, and empties them when it is started as a standby, which every start is here.

use crate::instance::connection::local_sql::Sql;
use crate::instance::{InstanceConfig, InstanceError};
use std::time::Duration;

/// Each database is asked on a connection of its own, and whoever asks waits.
const TIME_MAX: Duration = Duration::from_secs(2);
/// Rows as Postgres counts them for vacuum.
const COUNT: &str = "SELECT count(*) || ' ' || coalesce(sum(pg_stat_get_live_tuples(oid)), 0) FROM pg_class \
                     WHERE relpersistence = 'u' AND relkind = 'r' AND pg_relation_size(oid) > 0";

/// Tables with something in them, and about how many rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Unlogged {
    pub tables: u64,
    pub rows: u64,
    /// Databases that did not answer in time. The size of a table is not told while it is being truncated, for example.
    pub unchecked: u64,
}

/// Of all databases of the running primary, or as many as answer in time.
pub(crate) async fn count_unlogged(config: &InstanceConfig, sql: &Sql) -> Result<Unlogged, InstanceError> {
    let (answers, unanswered) = sql.of_databases(config, "count unlogged tables", COUNT, usize::MAX, TIME_MAX).await?;
    let mut found = Unlogged { unchecked: unanswered as u64, ..Unlogged::default() };
    for counts in answers {
        let mut numbers = counts.split(' ').map(|number| number.parse().unwrap_or(0));
        found.tables += numbers.next().unwrap_or(0);
        found.rows += numbers.next().unwrap_or(0);
    }
    Ok(found)
}
