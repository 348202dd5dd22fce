//! Health checks beyond the probe: the oldest WAL, the progress of recovery, checksum failures, and whether the storage is writable. Each
//! check is cheap, and the caller decides how often it runs.

use crate::atomic_files::{self, Survives};
use crate::instance::connection::local_sql::STATEMENT_TIME_MAX;
use crate::instance::connection::process_titles;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::wal::timelines;
use crate::instance::{Instance, InstanceError};
use crate::proc;
use pgstead_types::{Bytes, Lsn};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;

/// With less free space than this, Postgres will soon fail to create a WAL segment and crash.
const FREE_MIN: Bytes = Bytes(48 << 20);

/// The progress of the startup process. If it stays the same for a long time, recovery is stuck.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecoveryProgress {
    /// The title of the startup process, which names the WAL segment that it is replaying.
    pub title: String,
    /// The MiB that Postgres' startup process has read so far, as a sign that recovery is progressing.
    pub read_mib: u64,
    /// The startup process sleeps on its latch. Before Postgres is consistent, it does so only when it finds no further WAL.
    #[serde(default)]
    pub sleeps: bool,
    /// A WAL receiver streams, and is neither stopped nor waiting for its disk.
    #[serde(default)]
    pub streams: bool,
    /// A WAL receiver exists, even if it still connects. `pg_stat_wal_receiver` shows it only afterwards.
    #[serde(default)]
    pub has_receiver: bool,
}

impl RecoveryProgress {
    /// The name of the WAL segment that replay has opened or waits for. Later segments have greater names.
    pub fn segment(&self) -> Option<&str> {
        self.title.split_whitespace().find(|word| timelines::is_segment_name(word))
    }
}

impl Instance {
    /// The start LSN of the oldest segment in `pg_wal`, on any timeline.
    pub async fn oldest_wal(&self) -> Option<Lsn> {
        let segment_bytes = self.segment_bytes().await.ok()?;
        timelines::oldest_segment(&self.config().pg_wal(), segment_bytes).ok().flatten()
    }

    /// Reads the progress of recovery from `/proc`, for a Postgres that accepts no connections yet. `None` if no startup process runs.
    pub async fn recovery_progress(&self) -> Option<RecoveryProgress> {
        let postmaster = self.guard_status().await.ok()??.postmaster?;
        let children = proc::children_of(postmaster.pid).ok()?;
        let title = |pid: i32| proc::command_line(pid).into_iter().next().filter(|title| title.contains(": startup"));
        let (pid, title) = children.iter().find_map(|stat| title(stat.pid).map(|title| (stat.pid, title)))?;
        let io = std::fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
        let read = io.lines().find_map(|line| line.strip_prefix("rchar: ")?.trim().parse::<u64>().ok());
        let sleeps = std::fs::read_to_string(format!("/proc/{pid}/wchan")).is_ok_and(|call| call.contains("poll"));
        let streams = children.iter().any(|stat| {
            matches!(stat.state, 'R' | 'S')
                && process_titles::is_streaming_receiver(&process_titles::title_of(stat.pid))
        });
        let has_receiver = children.iter().any(|stat| process_titles::is_receiver(&process_titles::title_of(stat.pid)));
        Some(RecoveryProgress { title, read_mib: read.unwrap_or(0) >> 20, sleeps, streams, has_receiver })
    }

    /// Whether the control file says that pages have checksums.
    pub async fn has_checksums(&self) -> Result<bool, InstanceError> {
        Ok(self.control_data().await?.has_checksums)
    }

    /// Whether the server log ends with a failed replay of `CREATE TABLESPACE`. Postgres does not translate the record's name.
    pub fn has_failed_at_tablespace(&self) -> bool {
        crate::run::tail_of(&crate::guard::GuardPaths::under(&self.config().run_dir).server_log)
            .contains("Tablespace/CREATE")
    }

    /// The sum of `checksum_failures` in `pg_stat_database` over all databases.
    pub async fn checksum_failures(&self) -> Result<u64, InstanceError> {
        let doing = "count the pages with wrong checksums";
        let query = "SELECT coalesce(sum(checksum_failures), 0) FROM pg_stat_database";
        let answer =
            self.query_periodically(doing, &[query], STATEMENT_TIME_MAX).await?.pop().flatten().unwrap_or_default();
        answer.parse().map_err(|_| InstanceError::SqlAnswer { doing, answer })
    }

    /// Writes and fsyncs a small file on the file systems of the data and of the WAL. Returns the free space for the WAL. Low free space is
    /// also an error, because a root daemon can still write to reserved blocks when Postgres cannot.
    pub async fn check_storage(&self) -> Result<Bytes, InstanceError> {
        let config = self.config();
        let mut free = Bytes(0);
        for probe in
            [config.beside_data("probe")].into_iter().chain(config.wal_dir.as_ref().map(|dir| dir.join("probe")))
        {
            let (owner, at) = (config.owner(), probe.clone());
            let written = on_disk("write to the storage of", &at, move || {
                atomic_files::replace(&probe, &[0; 4096], owner, Survives::PowerLoss)?;
                let free = atomic_files::free_for_postgres(probe.parent().unwrap_or(Path::new("/")))?;
                if free < FREE_MIN { Err(io::Error::other(format!("only {free} are free"))) } else { Ok(free) }
            });
            free = written.await?;
        }
        Ok(free)
    }
}
