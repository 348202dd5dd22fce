//! The session that calls `pg_backup_start` and `pg_backup_stop`. The caller copies the files in between. A restart or a promotion of
//! Postgres during the copy makes the backup fail.

use super::online_copy::{BEGIN_TIME_MAX, begin_of, end, read_control};
use crate::instance::connection::local_sql::Sql;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::{Instance, InstanceError};
use pgstead_types::{Lsn, Tick, Timeline};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a standby may take to replay the leader's checkpoint. A standby that lags more is not used for a backup.
const REPLAY_TIME_MAX: Duration = Duration::from_secs(60);

/// A running base backup. Dropping the session aborts the backup.
pub struct BackupSession<'a> {
    instance: &'a Instance,
    sql: Sql,
    /// The start LSN of the backup. The data files contain every change before it.
    pub start: Lsn,
}

/// The backup label, control file and WAL range that turn the copied files into a restorable backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupEnd {
    pub label: String,
    pub control: Vec<u8>,
    /// Replaying the WAL from `start` to `stop` makes the copied files consistent.
    pub start: Lsn,
    pub stop: Lsn,
    /// The timeline at the start of the backup, and the newest timeline on which a data file was changed before the backup ended.
    pub timelines: (Timeline, Timeline),
}

impl Instance {
    /// Writes a checkpoint on the leader, and returns an LSN just past the start of its record. A backup on a standby begins at the last
    /// checkpoint that the standby has replayed.
    pub async fn checkpoint_for_backup(&self) -> Result<Lsn, InstanceError> {
        let doing = "write a checkpoint for a backup";
        let sql = Sql::connect(&self.config()).await?;
        let text = "CHECKPOINT; SELECT checkpoint_lsn + 1 FROM pg_control_checkpoint()";
        let answer = sql.values_within(doing, text, BEGIN_TIME_MAX).await?.pop().flatten().unwrap_or_default();
        answer.parse().map_err(|_| InstanceError::SqlAnswer { doing, answer })
    }

    /// Starts a base backup. On a standby, it first waits until replay has reached `after`.
    pub async fn begin_backup(&self, after: Lsn) -> Result<BackupSession<'_>, InstanceError> {
        self.check_self_contained().await?;
        let (sql, begun) = (Sql::connect(&self.config()).await?, Tick::now());
        let doing = "replay the leader's checkpoint";
        let is_behind = format!("SELECT 1 WHERE pg_is_in_recovery() AND pg_last_wal_replay_lsn() < '{after}'");
        while sql.value(doing, &is_behind).await?.is_some() {
            if Tick::now().since(begun) > REPLAY_TIME_MAX {
                return Err(InstanceError::SqlTooSlow { doing, waited: REPLAY_TIME_MAX });
            }
            crate::slowness::pause(Duration::from_millis(20)).await;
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
        // Read the control file after all other files. On a standby, it holds the LSN up to which a restore must replay.
        let control = on_disk("read the control file of", &data_dir.clone(), move || read_control(&data_dir)).await?;
        let ended = end(&self.sql).await?;
        // Check again that all data is on the volume, because a tablespace may have been created during the backup.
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
