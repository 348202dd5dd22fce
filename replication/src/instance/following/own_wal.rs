//! Describes the WAL of a standby whose timelines the record does not know.

use super::shutdown_checkpoint;
use crate::guard::GuardPaths;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::wal::timelines;
use crate::instance::{Instance, InstanceError};
use crate::run::tail_of;
use pgstead_nofollow as fs;
use pgstead_types::report::following::{FollowingSeen, WalHistory};
use pgstead_types::{Lsn, Position};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;

impl Instance {
    /// The history and the last record of this standby's WAL, which ends at `end`.
    pub async fn describe_wal(&self, end: Position) -> Result<FollowingSeen, InstanceError> {
        let (pg_wal, segment_bytes) = (self.config().pg_wal(), self.segment_bytes().await?);
        on_disk("read the last WAL record in", &pg_wal.clone(), move || {
            let forks = match fs::read_to_string(pg_wal.join(timelines::history_name(end.timeline))) {
                Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
                text => timelines::parse_forks(&text?),
            };
            let read = |at: Lsn, into: &mut [u8]| {
                let name = timelines::segment_name(end.timeline, at.0 / segment_bytes, segment_bytes);
                fs::open(pg_wal.join(name))?.read_exact_at(into, at.0 % segment_bytes)
            };
            let start = match shutdown_checkpoint::ending_at(end.lsn, segment_bytes, read) {
                // The bytes lie before this timeline, so they are no record of it.
                Err(error) if error.kind() == ErrorKind::NotFound => None,
                start => start?,
            };
            let shutdown_checkpoint = start.map(|lsn| Position { lsn, ..end });
            Ok(FollowingSeen { wal: WalHistory { end, forks }, shutdown_checkpoint, ..FollowingSeen::default() })
        })
        .await
    }

    /// The end of the upstream's WAL, according to its last message. `None` without a WAL receiver.
    pub async fn upstream_end(&self) -> Result<Option<Lsn>, InstanceError> {
        let question = "SELECT latest_end_lsn FROM pg_stat_wal_receiver";
        let answer = self.query_kept("read the end of the source's WAL", question).await?;
        Ok(answer.into_iter().flatten().find_map(|text| text.parse().ok()))
    }

    /// Whether the upstream keeps refusing the segment with `next`. No replication command lists segments, but the error names the
    /// missing one in every language. Postgres logs its own complaints about a segment only once.
    pub async fn is_refused_segment_at(&self, next: Lsn) -> Result<bool, InstanceError> {
        let segment_bytes = self.segment_bytes().await?;
        let log = tail_of(&GuardPaths::under(&self.config().run_dir).server_log);
        let words = log.split(|letter: char| !letter.is_ascii_hexdigit());
        let named = words.filter_map(|word| timelines::number_of_segment(word, segment_bytes));
        Ok(named.filter(|number| *number <= next.0 / segment_bytes).count() >= 2)
    }
}
