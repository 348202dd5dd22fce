//! Checks whether an upstream can send the WAL that follows a standby's position. Postgres' own error messages may be translated, so this
//! compares positions, timelines and segment names instead.

use super::timelines;
use crate::instance::handle::upstream_source::{UpstreamSource, try_connect_to_source};
use crate::instance::{Instance, InstanceError};
use pgstead_types::{Lsn, Position, Timeline};
use serde::Deserialize;
use std::time::Duration;
use tokio_postgres::SimpleQueryMessage;

const ASK_TIME_MAX: Duration = Duration::from_secs(5);

/// A query for an upstream's WAL position, segment names and timeline history, which needs only the rights of the rewind role. Only a
/// primary reports its timeline.
const UPSTREAM_WAL: &str = "SELECT json_build_object('ends', CASE WHEN pg_is_in_recovery() \
       THEN greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) ELSE pg_current_wal_flush_lsn() END, \
     'file', file, 'files', (SELECT json_agg(name) FROM pg_ls_dir('pg_wal', true, false) AS name), \
     'history', convert_from(pg_read_binary_file('pg_wal/' || left(file, 8) || '.history', 0, 1 << 20, true), 'UTF8')) \
     FROM (SELECT CASE WHEN NOT pg_is_in_recovery() THEN pg_walfile_name(pg_current_wal_insert_lsn()) END AS file) AS present";

/// The WAL that the leader or a relay has on disk, and so can stream to a standby.
#[derive(Debug, Deserialize)]
struct UpstreamWal {
    ends: Lsn,
    /// The name of the segment that a primary is writing. `None` on a standby.
    file: Option<String>,
    /// The names of the files in `pg_wal`.
    files: Vec<String>,
    /// The history file of the primary's timeline. Timeline 1 has none.
    history: Option<String>,
}

impl UpstreamWal {
    /// The reason why a standby whose WAL ends at `position` cannot stream from this upstream. `None` if it can, or if that is unknown.
    fn refusal(&self, position: Position, segment_bytes: u64) -> Option<String> {
        let Position { timeline, lsn } = position;
        let next = lsn.0 / segment_bytes;
        let is_next = |name: &String| timelines::number_of_segment(name, segment_bytes) == Some(next);
        if lsn < self.ends && !self.files.iter().any(is_next) {
            return Some(format!(
                "its WAL ends at {position}, and the WAL that follows has been removed from the upstream"
            ));
        }
        let own = self.file.as_deref().and_then(timelines::timeline_of_file);
        if own.is_none_or(|own| own == timeline) {
            let beyond = lsn > self.ends;
            return beyond
                .then(|| format!("its WAL ends at {position}, beyond the end of the upstream's WAL at {}", self.ends));
        }
        let left = self.left_at(timeline)?;
        (lsn > left)
            .then(|| format!("its WAL ends at {position}, but the upstream's history left that timeline at {left}"))
    }

    /// The LSN at which the upstream's history branched off an earlier timeline.
    fn left_at(&self, timeline: Timeline) -> Option<Lsn> {
        self.history.as_deref()?.lines().find_map(|line| {
            let mut words = line.split_whitespace();
            let number = Timeline(words.next()?.parse().ok()?);
            words.next()?.parse().ok().filter(|_| number == timeline)
        })
    }
}

impl Instance {
    /// The reason why `source` cannot stream to this standby, whose WAL ends at `position`. `None` if no obstacle was found.
    pub async fn stream_refusal(
        &self,
        source: &UpstreamSource,
        position: Position,
    ) -> Result<Option<String>, InstanceError> {
        let doing = "ask the upstream about its WAL";
        let segment_bytes = self.control_data().await?.segment_bytes;
        let asking = async {
            let upstream = try_connect_to_source(&self.config(), source).await?;
            upstream.simple_query(UPSTREAM_WAL).await.map_err(InstanceError::sql(doing))
        };
        let too_slow = |_| InstanceError::SqlTooSlow { doing, waited: ASK_TIME_MAX };
        let messages = tokio::time::timeout(ASK_TIME_MAX, asking).await.map_err(too_slow)??;
        let row = messages.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0),
            _ => None,
        });
        let answer = row.unwrap_or_default();
        let upstream_wal: UpstreamWal = serde_json::from_str(answer)
            .map_err(|error| InstanceError::SqlAnswer { doing, answer: format!("{answer}: {error}") })?;
        Ok(upstream_wal.refusal(position, segment_bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A primary on timeline 7, which left timeline 2 at 40 MiB and timeline 5 at 50 MiB. Its WAL reaches from 32 to 70 MiB.
    fn upstream_wal() -> UpstreamWal {
        UpstreamWal {
            ends: Lsn(70 * MIB),
            file: Some("000000070000000000000004".to_string()),
            files: [
                "000000020000000000000002",
                "000000050000000000000003",
                "000000070000000000000004",
                "00000007.history",
            ]
            .map(str::to_string)
            .into(),
            history: Some("2\t0/2800000\tno recovery target specified\n\n5\t0/3200000\tx\n".to_string()),
        }
    }

    fn refused(upstream_wal: &UpstreamWal, timeline: u32, mib: u64) -> Option<String> {
        upstream_wal.refusal(Position { timeline: Timeline(timeline), lsn: Lsn(mib * MIB) }, 16 * MIB)
    }

    #[test]
    fn a_prefix_of_the_upstreams_wal_can_stream() {
        for (timeline, mib) in [(2, 32), (2, 40), (5, 50), (7, 51), (7, 70)] {
            assert_eq!(refused(&upstream_wal(), timeline, mib), None, "{timeline} {mib}");
        }
    }

    #[test]
    fn removed_or_diverged_wal_is_refused() {
        for (timeline, mib, why) in [(2, 31, "removed"), (2, 41, "left that timeline"), (7, 71, "beyond the end")] {
            assert!(refused(&upstream_wal(), timeline, mib).is_some_and(|said| said.contains(why)), "{timeline} {mib}");
        }
    }

    #[test]
    fn an_unknown_history_is_no_refusal() {
        assert_eq!(refused(&upstream_wal(), 3, 40), None, "a timeline that it does not know");
        assert_eq!(refused(&UpstreamWal { history: None, ..upstream_wal() }, 2, 41), None);
        // An upstream that is a standby reports no timeline, so only its end of WAL is checked.
        assert_eq!(refused(&UpstreamWal { file: None, ..upstream_wal() }, 2, 41), None);
        assert!(refused(&UpstreamWal { file: None, ..upstream_wal() }, 2, 71).is_some());
    }
}
