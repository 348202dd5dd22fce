//! Puts a leader's WAL at a chosen place in its segment. The cost of a new stream depends on that place.

use crate::testbed::Testbed;
use anyhow::Context;
use std::time::Duration;

const SEGMENT_BYTES: i64 = 16 << 20;
const REPLAY_TIME_MAX: Duration = Duration::from_secs(120);

impl Testbed {
    /// Writes WAL until about `used_bytes` of a segment are used, and waits until every standby has received it.
    pub async fn fill_wal_segment(&self, cluster: &str, used_bytes: i64) -> anyhow::Result<()> {
        let session = self.read_write(cluster).await?.connect_within(REPLAY_TIME_MAX).await?;
        let text = "select (pg_current_wal_lsn() - '0/0')::bigint";
        let position: i64 = session.query_one(text, &[]).await?.get(0);
        let lacking = (used_bytes - position).rem_euclid(SEGMENT_BYTES);
        let fill = format!("select pg_logical_emit_message(true, 'filler', repeat('x', {lacking}))");
        session.batch_execute(&fill).await.context("the segment cannot be filled")?;
        let filled: String = session.query_one("select pg_current_wal_flush_lsn()::text", &[]).await?.get(0);
        // Only the slots show the standbys' positions to a role without privileges.
        let lagging = format!(
            "select count(*) from pg_replication_slots where slot_type = 'physical' and active and restart_lsn < '{filled}'"
        );
        let received = async || match session.query_one(&lagging, &[]).await.map(|row| row.get::<_, i64>(0)) {
            Ok(0) => Ok(()),
            other => Err(format!("standbys that lag: {other:?}")),
        };
        self.wait_for("every standby has the WAL", REPLAY_TIME_MAX, received).await
    }
}
