//! Looks at an instance that answer what one probe does not: where its log begins, whether recovery gets on, whether its pages and its
//! storage are sound. Each is cheap; how often is the caller's decision.

use crate::files::{self, Survives};
use crate::instance::connection::local_sql::Sql;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::wal::timelines;
use crate::instance::{Instance, InstanceError};
use crate::proc;
use pgstead_types::{Bytes, Lsn};
use std::io;
use std::path::Path;

/// Below this Postgres cannot make a segment of its log, and its end is near.
const FREE_MIN: Bytes = Bytes(48 << 20);

/// How recovery goes; the same value after a long time means that it does not.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveryProgress {
    /// The startup process' title, which names the segment that it is at.
    pub title: String,
    /// MiB that it has read.
    pub read_mib: u64,
}

impl Instance {
    /// Where the oldest segment in `pg_wal` begins, on whatever timeline.
    pub async fn oldest_wal(&self) -> Option<Lsn> {
        let segment_bytes = self.control_data().await.ok()?.segment_bytes;
        timelines::oldest_segment(&self.config().pg_wal(), segment_bytes).ok().flatten()
    }

    /// Where recovery is, for a Postgres that does not accept connections yet. `None` when there is no such process.
    pub async fn recovery_progress(&self) -> Option<RecoveryProgress> {
        let postmaster = self.guard_status().await.ok()??.postmaster?;
        let children = proc::children_of(postmaster.pid).ok()?;
        let title = |pid: i32| proc::command_line(pid).into_iter().next().filter(|title| title.contains(": startup"));
        let (pid, title) = children.into_iter().find_map(|stat| title(stat.pid).map(|title| (stat.pid, title)))?;
        let io = std::fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
        let read = io.lines().find_map(|line| line.strip_prefix("rchar: ")?.trim().parse::<u64>().ok());
        Some(RecoveryProgress { title, read_mib: read.unwrap_or(0) >> 20 })
    }

    /// Reads that found a wrong checksum since Postgres counts, in all databases.
    pub async fn checksum_failures(&self) -> Result<u64, InstanceError> {
        let doing = "count the pages with wrong checksums";
        let sql = Sql::connect(&self.config()).await?;
        let count = sql.value(doing, "SELECT coalesce(sum(checksum_failures), 0) FROM pg_stat_database").await?;
        let answer = count.unwrap_or_default();
        answer.parse().map_err(|_| InstanceError::SqlAnswer { doing, answer })
    }

    /// Writes and syncs a little beside the data, on the same file system, and on that of the log. An error says why Postgres cannot
    /// write there either, or soon cannot: root, as the daemon may be, is left room that Postgres does not get. What is free for the log.
    pub async fn check_storage(&self) -> Result<Bytes, InstanceError> {
        let config = self.config();
        let mut free = Bytes(0);
        for probe in
            [config.beside_data("probe")].into_iter().chain(config.wal_dir.as_ref().map(|dir| dir.join("probe")))
        {
            let (owner, at) = (config.owner(), probe.clone());
            let written = on_disk("write to the storage of", &at, move || {
                files::replace(&probe, &[0; 4096], owner, Survives::PowerLoss)?;
                let free = files::free_for_postgres(probe.parent().unwrap_or(Path::new("/")))?;
                if free < FREE_MIN { Err(io::Error::other(format!("only {free} are free"))) } else { Ok(free) }
            });
            free = written.await?;
        }
        Ok(free)
    }
}
