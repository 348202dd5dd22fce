//! Lists the blocks in a primary's shared buffers, and reads the same blocks on a standby or after a restart.
//!
//! `pg_prewarm` would need its extension in each of the user's databases. So the standby reads its data files instead, which fills the
//! kernel's cache. Postgres does the reading, so the member's limits of memory and I/O apply.

use crate::instance::connection::local_sql::Sql;
use crate::instance::{Instance, InstanceError};
use pgstead_types::Bytes;
use pgstead_types::hot_blocks::{BlockRange, HotBlocks};
use pgstead_types::report::ClientAccess;
use std::time::Duration;

/// The time limit for listing all buffers, or for reading one batch.
const TIME_MAX: Duration = Duration::from_secs(30);
/// A batch is at most 32 MB. Its statement must be short, because its snapshot can hold up replay.
pub const RANGES_PER_BATCH: usize = 32;
/// Fewer reads change too little of the buffers for a new list. They are 16 MB, which is more than an idle Postgres ever reads.
const READS_MIN: u64 = 2048;

/// The function of `pg_buffercache` exists only inside this transaction. Each range lies within one megabyte of a main fork in the default
/// tablespace. The ranges end at twice `shared_buffers`, which fits beside the standby's own buffers, and at 16 GB.
const HOT_RANGES: &str = "BEGIN; SET LOCAL statement_timeout = '30s'; \
    CREATE FUNCTION pg_temp.buffers() RETURNS SETOF record AS '$libdir/pg_buffercache', 'pg_buffercache_pages' LANGUAGE C; \
    SELECT json_build_array(db::int8, node::int8, low, blocks) FROM ( \
      SELECT *, sum(blocks) OVER (ORDER BY heat DESC ROWS UNBOUNDED PRECEDING) AS total FROM ( \
        SELECT db, node, min(block) AS low, max(block) - min(block) + 1 AS blocks, sum(uses + 1) AS heat \
        FROM pg_temp.buffers() AS b(id int4, node oid, space oid, db oid, fork int2, block int8, dirty bool, uses int2, pins int4) \
        WHERE space = 1663 AND fork = 0 GROUP BY db, node, block / 128) ranges) ranked \
    WHERE total <= (SELECT 2 * setting::int8 FROM pg_settings WHERE name = 'shared_buffers') ORDER BY total LIMIT 16384; \
    ROLLBACK";

impl Instance {
    /// Lists the primary's hot blocks. That writes a little WAL, so the list is empty while the count of reads is near `known`.
    pub async fn hot_blocks(&self, known: Option<u64>) -> Result<HotBlocks, InstanceError> {
        // The list takes a transaction ID, and a leader that holds its clients may be sealing its WAL for an upgrade.
        if self.wanted().access != ClientAccess::Open {
            return Ok(HotBlocks { reads: known.unwrap_or(0), ranges: Vec::new() });
        }
        let sql = Sql::connect(&self.config()).await?;
        let reads = sql.value("count the blocks read", "SELECT sum(blks_read) FROM pg_stat_database").await?;
        let reads: u64 = reads.and_then(|text| text.parse().ok()).unwrap_or(0);
        if let Some(reads) = known.filter(|known| known.abs_diff(reads) < READS_MIN) {
            return Ok(HotBlocks { reads, ranges: Vec::new() });
        }
        let rows = sql.values_within("list the shared buffers", HOT_RANGES, TIME_MAX).await?;
        Ok(HotBlocks {
            reads,
            ranges: rows.iter().flatten().filter_map(|row| serde_json::from_str(row).ok()).collect(),
        })
    }

    /// Reads the ranges, and returns how much of them exists. A table may have been dropped or truncated since they were listed.
    pub async fn load_blocks(&self, ranges: &[BlockRange]) -> Result<Bytes, InstanceError> {
        let (sql, mut loaded) = (Sql::connect(&self.config()).await?, 0);
        for batch in ranges.chunks(RANGES_PER_BATCH) {
            let rows: Vec<String> =
                batch.iter().map(|BlockRange(db, node, low, blocks)| format!("({db},{node},{low},{blocks})")).collect();
            let text = format!(
                "SELECT sum(length(pg_read_binary_file( \
                   format('base/%s/%s%s', db, node, '.' || nullif(low / blocks_per_segment, 0)), \
                   low::int8 % blocks_per_segment * database_block_size, blocks * database_block_size, true))) \
                 FROM (VALUES {}) AS ranges(db, node, low, blocks), pg_control_init()",
                rows.join(",")
            );
            let sums = sql.values_within("read the hot blocks", &text, TIME_MAX).await?;
            loaded += sums.iter().flatten().filter_map(|sum| sum.parse::<u64>().ok()).sum::<u64>();
        }
        Ok(Bytes(loaded))
    }
}
