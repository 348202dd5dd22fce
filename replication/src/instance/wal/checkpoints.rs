//! Runs checkpoints in a background task. On a large Postgres a checkpoint takes minutes, and the daemon must keep probing meanwhile.

use super::timelines::timeline_of_file;
use crate::instance::connection::local_sql::Sql;
use crate::instance::handle::background_work::{Checkpoints, Purpose};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use pgstead_types::{OperationId, Timeline};
use std::time::Duration;

/// The time limit for one `CHECKPOINT` statement. Callers stop waiting earlier, after their own `patience`.
const TIME_MAX: Duration = Duration::from_secs(600);
/// The checkpoint after a promotion leaves the processor and the disk to the waiting clients' first commits for this long.
const CLIENTS_FIRST: Duration = Duration::from_millis(200);

impl Instance {
    /// Runs `count` checkpoints in a row. The first call for a `purpose` starts them, and later calls wait for the same ones. Returns false
    /// if they are not finished after `patience`; they then continue in the background.
    pub(crate) async fn checkpoints(
        &self,
        purpose: Purpose,
        count: u8,
        patience: Duration,
    ) -> Result<bool, InstanceError> {
        let mut under_way = self.checkpointing.lock().await;
        if under_way.as_ref().is_none_or(|held| held.purpose != purpose) {
            let config = self.config();
            let write = async move {
                let sql = Sql::connect(&config).await?;
                for _ in 0..count {
                    sql.values_within("write a checkpoint", "CHECKPOINT", TIME_MAX).await?;
                }
                Ok(())
            };
            *under_way = Some(Checkpoints { purpose, task: tokio::spawn(write) });
        }
        let Some(held) = under_way.as_mut() else { return Ok(false) };
        let Ok(ended) = tokio::time::timeout(patience, &mut held.task).await else { return Ok(false) };
        *under_way = None;
        // A join error means that the checkpoint task was cancelled, which happens only when the async runtime shuts down.
        ended.unwrap_or(Err(InstanceError::NotRunning)).map(|()| true)
    }

    /// True if background checkpoints were started for `purpose`, and no caller has collected their result yet.
    pub(crate) async fn checkpoints_for(&self, purpose: Purpose) -> bool {
        self.checkpointing.lock().await.as_ref().is_some_and(|held| held.purpose == purpose)
    }

    /// Starts an immediate checkpoint after a promotion, where Postgres would spread its own over minutes. Does not wait, and only logs a
    /// failure. If the leader is lost before this checkpoint, it cannot be rewound: before Postgres 16, `pg_rewind` takes the timeline from
    /// the last checkpoint, and assumes that the WAL ends on that timeline.
    pub(crate) async fn checkpoint_timeline(&self) {
        if !self.applied().leads {
            return;
        }
        let mut under_way = self.checkpointing.lock().await;
        if under_way.as_ref().is_some_and(|held| held.purpose != Purpose::Promotion || !held.task.is_finished()) {
            return; // Another checkpoint has been requested already.
        }
        let config = self.config();
        let task = async move {
            tokio::time::sleep(CLIENTS_FIRST).await;
            let written = first_of_its_timeline(&config).await;
            if let Err(error) = &written {
                tracing::warn!(%error, "no checkpoint was written after the promotion; Postgres writes one automatically within minutes");
            }
            written
        };
        *under_way = Some(Checkpoints { purpose: Purpose::Promotion, task: tokio::spawn(task) });
    }

    /// Runs a checkpoint and waits for it, for at most ten minutes.
    pub async fn checkpoint(&self) -> Result<(), InstanceError> {
        self.checkpoints(Purpose::Asked, 1, TIME_MAX).await.map(drop)
    }

    /// Writes the checkpoint before a switchover. Returns [`InstanceError::Checkpointing`] if it takes longer than `patience`. A repeated
    /// call waits for the same checkpoint.
    pub async fn checkpoint_for(&self, switchover: OperationId, patience: Duration) -> Result<(), InstanceError> {
        match self.checkpoints(Purpose::Switchover(switchover), 1, patience).await? {
            true => Ok(()),
            false => Err(InstanceError::Checkpointing),
        }
    }
}

async fn first_of_its_timeline(config: &InstanceConfig) -> Result<(), InstanceError> {
    let sql = Sql::connect(config).await?;
    let text = "SELECT CASE WHEN NOT pg_is_in_recovery() THEN pg_walfile_name(pg_current_wal_insert_lsn()) END; \
                SELECT timeline_id FROM pg_control_checkpoint()";
    let values = sql.values("read the timeline of the last checkpoint", text).await?;
    let own = values.first().cloned().flatten().as_deref().and_then(timeline_of_file);
    let written = values.get(1).cloned().flatten().and_then(|text| text.parse().ok()).map(Timeline);
    match own.is_some_and(|own| written.is_some_and(|written| written < own)) {
        true => sql.values_within("write a checkpoint", "CHECKPOINT", TIME_MAX).await.map(drop),
        false => Ok(()),
    }
}
