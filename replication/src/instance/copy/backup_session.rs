//! The session that brackets a base backup. The caller copies the files; a restart or a promotion of Postgres makes the end fail.

use super::online_copy::{BEGIN_TIME_MAX, begin_of, end, read_control};
use crate::instance::connection::local_sql::Sql;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::{Instance, InstanceError};
use pgstead_types::{Lsn, Tick, Timeline};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A standby that replays further behind its leader is no source for a backup.
const REPLAY_TIME_MAX: Duration = Duration::from_secs(60);

/// Dropping it abandons the backup.
pub struct BackupSession<'a> {
    instance: &'a Instance,
    sql: Sql,
    /// Every change before this position is in the files.
    pub start: Lsn,
}

/// What makes the copied files a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupEnd {
    pub label: String,
    pub control: Vec<u8>,
    /// The WAL between these two makes the files consistent.
    pub start: Lsn,
    pub stop: Lsn,
    /// The timeline at the start, and the newest one that has changed a file by the end.
    pub timelines: (Timeline, Timeline),
}

impl Instance {
    /// On the leader. A standby's backup begins at the last checkpoint that it has replayed; this returns where a new one ends.
    pub async fn checkpoint_for_backup(&self) -> Result<Lsn, InstanceError> {
        let doing = "write a checkpoint for a backup";
        let sql = Sql::connect(&self.config()).await?;
        let text = "CHECKPOINT; SELECT checkpoint_lsn + 1 FROM pg_control_checkpoint()";
        let answer = sql.values_within(doing, text, BEGIN_TIME_MAX).await?.pop().flatten().unwrap_or_default();
        answer.parse().map_err(|_| InstanceError::SqlAnswer { doing, answer })
    }

    /// A standby replays up to `after` first.
    pub async fn begin_backup(&self, after: Lsn) -> Result<BackupSession<'_>, InstanceError> {
        self.check_self_contained().await?;
        let (sql, begun) = (Sql::connect(&self.config()).await?, Tick::now());
        let doing = "replay the leader's checkpoint";
        let is_behind = format!("SELECT 1 WHERE pg_is_in_recovery() AND pg_last_wal_replay_lsn() < '{after}'");
        while sql.value(doing, &is_behind).await?.is_some() {
            if Tick::now().since(begun) > REPLAY_TIME_MAX {
                return Err(InstanceError::SqlTooSlow { doing, waited: REPLAY_TIME_MAX });
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let (doing, text) = ("begin a backup", "SELECT pg_backup_start('pgstead', true)");
        let answer = sql.values_within(doing, text, BEGIN_TIME_MAX).await?.pop().flatten().unwrap_or_default();
        let start = answer.parse().map_err(|_| InstanceError::SqlAnswer { doing, answer })?;
        Ok(BackupSession { instance: self, sql, start })
    }
}

impl BackupSession<'_> {
    pub async fn end(self) -> Result<BackupEnd, InstanceError> {
        let data_dir = self.instance.config().data_dir.clone();
        // After all other files: on a standby it says how far the WAL has to be replayed.
        let control = on_disk("read the control file of", &data_dir.clone(), move || read_control(&data_dir)).await?;
        let ended = end(&self.sql).await?;
        // A tablespace may have been made meanwhile.
        self.instance.check_self_contained().await?;
        let text = "SELECT greatest(timeline_id, min_recovery_end_timeline) FROM pg_control_checkpoint(), pg_control_recovery()";
        let last = self.sql.value("ask for the timeline", text).await?.and_then(|number| number.parse().ok());
        let first = ended.label.lines().find_map(|line| line.strip_prefix("START TIMELINE: ")?.parse().ok());
        match (begin_of(&ended.label), first.map(Timeline).zip(last.map(Timeline))) {
            (Some(start), Some(timelines)) => {
                Ok(BackupEnd { label: ended.label, control, start, stop: ended.upto, timelines })
            }
            _ => Err(InstanceError::SqlAnswer { doing: "end a backup", answer: ended.label }),
        }
    }
}
