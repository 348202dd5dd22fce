//! Ends the sessions on a standby that hold up its replay. Postgres would wait `max_standby_streaming_delay` for them, and a reload does not
//! shorten a wait that has begun.

use crate::instance::{Instance, InstanceError};

/// Postgres does not name the sessions that a snapshot or a buffer pin conflicts with, so all open transactions end then. Like a
/// promotion, this also ends a pause.
const END_BLOCKERS: &str = "SELECT pg_wal_replay_resume() FROM pg_stat_get_activity(NULL) WHERE wait_event = 'RecoveryPause'; \
    SELECT count(pg_terminate_backend(client.pid)) FROM pg_stat_get_activity(NULL) AS replay, pg_stat_get_activity(NULL) AS client \
    WHERE replay.backend_type = 'startup' AND client.backend_type = 'client backend' AND client.pid <> pg_backend_pid() AND CASE \
    WHEN replay.wait_event = 'relation' THEN client.pid IN (SELECT held.pid FROM pg_lock_status() AS held \
    JOIN pg_lock_status() AS wanted USING (database, relation) WHERE wanted.pid = replay.pid AND NOT wanted.granted AND held.granted) \
    WHEN replay.wait_event_type IN ('Lock', 'BufferPin') OR replay.wait_event LIKE 'RecoveryConflict%' THEN client.xact_start IS NOT NULL END";

impl Instance {
    /// Returns the number of sessions that were told to end. A superuser's are among them.
    pub async fn end_replay_blockers(&self) -> Result<u64, InstanceError> {
        if self.is_locked().await {
            return Ok(0);
        }
        let doing = "end the sessions that block replay";
        let answer = self.query_briefly(doing, END_BLOCKERS).await?.pop().flatten().unwrap_or_default();
        answer.parse().map_err(|_| InstanceError::SqlAnswer { doing, answer })
    }
}
