//! Estimates whether a compressed copy sends fewer bytes than a rewind. `pg_rewind` copies all of the leader's `pg_wal`, uncompressed.

use crate::atomic_files;
use crate::instance::handle::upstream_source::{COPY_PATIENCE, UpstreamSource, connect_to_source};
use crate::instance::{Instance, InstanceError};

/// Tables and indexes usually shrink by more than this factor.
const COMPRESSION: u64 = 3;
/// A copy and the stream after it each begin at the start of a segment.
const WAL_OF_COPY_BYTES: u64 = 32 << 20;

/// The bytes in the leader's databases and in its `pg_wal`. The rewind role may call only these two functions.
const SIZES: &str = "SELECT \
    (SELECT coalesce(sum((pg_stat_file(concat_ws('/', 'base', database, file), true)).size), 0)::bigint \
     FROM pg_ls_dir('base', true, false) database, pg_ls_dir('base/' || database, true, false) file), \
    (SELECT coalesce(sum((pg_stat_file('pg_wal/' || file, true)).size), 0)::bigint FROM pg_ls_dir('pg_wal', true, false) file)";

impl Instance {
    /// Also false if the volume lacks the room for a copy beside the old data.
    pub async fn is_copy_cheaper(&self, leader: &UpstreamSource) -> Result<bool, InstanceError> {
        let (config, doing) = (self.config(), "read the sizes of the leader's files");
        let client = connect_to_source(&config, leader).await?;
        let row = tokio::time::timeout(COPY_PATIENCE, client.query_one(SIZES, &[]))
            .await
            .map_err(|_| InstanceError::SqlTooSlow { doing, waited: COPY_PATIENCE })?
            .map_err(InstanceError::sql(doing))?;
        let bytes = |column: usize| row.try_get(column).map(i64::unsigned_abs).map_err(InstanceError::sql(doing));
        let free = atomic_files::free_for_postgres(&config.data_dir).map_or(0, |free| free.0);
        Ok(is_cheaper(bytes(0)?, bytes(1)?, free))
    }
}

fn is_cheaper(data_bytes: u64, wal_bytes: u64, free_bytes: u64) -> bool {
    data_bytes / COMPRESSION + WAL_OF_COPY_BYTES < wal_bytes && free_bytes / 2 > data_bytes + WAL_OF_COPY_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_database_that_is_small_beside_its_wal_is_copied() {
        let cases = [(30, 80, 9000), (1000, 1000, 9000), (4000, 1000, 90_000), (30, 32, 9000), (1000, 1000, 1500)];
        let cheaper = cases.map(|(data, wal, free): (u64, u64, u64)| is_cheaper(data << 20, wal << 20, free << 20));
        assert_eq!(cheaper, [true, true, false, false, false]);
    }
}
