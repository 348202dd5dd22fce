//! Fetches the WAL that a data directory still lacks after `pg_rewind`, and checks that recovery will find all of its WAL.
//!
//! `pg_rewind` copies the leader's WAL first, and then sets the minimum recovery point to the leader's position at the end. Under load,
//! that is beyond the copied WAL. Every member starts without an upstream, so it would wait for the rest forever.
//! `pg_rewind` also removes the target's own WAL, and expects the leader to have all WAL since the last common checkpoint. If the leader
//! has recycled it, or was itself copied later, the member must be rebuilt.

use super::timelines;
use crate::atomic_files::{self, Survives};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::handle::upstream_source::COPY_PATIENCE;
use crate::instance::{InstanceConfig, InstanceError};
use crate::postgres_programs::Program;
use pgstead_nofollow as fs;
use pgstead_types::{Lsn, Tick, Timeline};
use std::path::Path;
use std::time::Duration;
use tokio_postgres::Client;
use tokio_postgres::types::ToSql;

/// The bytes that one query reads from the leader. The leader's backend holds them in memory.
const PIECE_BYTES: u64 = 1 << 20;
/// How long the leader may take to flush the WAL that it has inserted. Its WAL writer flushes every 200 ms.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(30);

/// The minimum recovery point from the control file. Postgres must replay up to it before the data is consistent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Needed {
    upto: Lsn,
    timeline: Timeline,
    segment_bytes: u64,
}

impl Needed {
    /// Parses the output of `pg_controldata`.
    fn parse(text: &str) -> Option<Self> {
        let field =
            |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim);
        Some(Self {
            upto: field("Minimum recovery ending location")?.parse().ok()?,
            timeline: Timeline(field("Min recovery ending loc's timeline")?.parse().ok()?),
            segment_bytes: field("Bytes per WAL segment")?.parse().ok().filter(|bytes| *bytes > 0)?,
        })
    }

    fn name(&self, timeline: Timeline, segment: u64) -> String {
        timelines::segment_name(timeline, segment, self.segment_bytes)
    }

    fn numbers(&self, from: Lsn) -> std::ops::RangeInclusive<u64> {
        timelines::segment_numbers(from, self.upto, self.segment_bytes)
    }

    /// The names of the segments from `from` to the minimum recovery point, all on the last timeline.
    fn segments(&self, from: Lsn) -> Vec<String> {
        self.numbers(from).map(|segment| self.name(self.timeline, segment)).collect()
    }

    /// The names of the segments that recovery reads from `from` on. Each is on the newest timeline that begins in or before that segment,
    /// because a promotion copies the start of its segment to the new timeline. `history` is the last timeline's history file.
    fn read_by_recovery(&self, from: Lsn, history: &str) -> Vec<String> {
        let ends = history.lines().filter_map(|line| {
            let mut words = line.split_whitespace();
            Some((Timeline(words.next()?.parse().ok()?), words.next()?.parse::<Lsn>().ok()?))
        });
        let mut timelines: Vec<(Timeline, Lsn)> = Vec::new();
        let mut begin = Lsn(0);
        for (timeline, end) in ends {
            timelines.push((timeline, begin));
            begin = end;
        }
        timelines.push((self.timeline, begin));
        let newest = |segment: u64| {
            let begun = timelines.iter().rev().find(|(_, begin)| begin.0 / self.segment_bytes <= segment);
            begun.map_or(self.timeline, |(timeline, _)| *timeline)
        };
        self.numbers(from).map(|segment| self.name(newest(segment), segment)).collect()
    }
}

/// Parses the LSN from the line `START WAL LOCATION: 0/2000028 (file 000000010000000000000002)` of a backup label.
fn first_needed(backup_label: &str) -> Option<Lsn> {
    let rest = backup_label.lines().find_map(|line| line.strip_prefix("START WAL LOCATION: "))?;
    rest.split(' ').next()?.parse().ok()
}

async fn segment(source: &Client, name: &str, segment_bytes: u64) -> Result<Vec<u8>, InstanceError> {
    let doing = "read a segment of the leader's WAL";
    let path = format!("pg_wal/{name}");
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < segment_bytes {
        let (offset, length) = (bytes.len() as i64, PIECE_BYTES.min(segment_bytes) as i64);
        let row =
            ask(source, doing, "SELECT pg_read_binary_file($1, $2, $3, false)", &[&path, &offset, &length]).await?;
        let piece: Vec<u8> = row.try_get(0).map_err(InstanceError::sql(doing))?;
        if piece.is_empty() {
            let answer = format!("{path} ends at {offset} of {segment_bytes} bytes");
            return Err(InstanceError::SqlAnswer { doing, answer });
        }
        bytes.extend(piece);
    }
    Ok(bytes)
}

async fn ask(
    client: &Client,
    doing: &'static str,
    text: &str,
    with: &[&(dyn ToSql + Sync)],
) -> Result<tokio_postgres::Row, InstanceError> {
    tokio::time::timeout(COPY_PATIENCE, client.query_one(text, with))
        .await
        .map_err(|_| InstanceError::SqlTooSlow { doing, waited: COPY_PATIENCE })?
        .map_err(InstanceError::sql(doing))
}

/// The leader's current flush position.
pub(crate) async fn flushed_on(source: &Client) -> Result<Lsn, InstanceError> {
    let doing = "read where the leader's WAL ends";
    let row = ask(source, doing, "SELECT pg_current_wal_flush_lsn()::text", &[]).await?;
    let answer: String = row.try_get(0).map_err(InstanceError::sql(doing))?;
    answer.parse().map_err(|_| InstanceError::SqlAnswer { doing, answer })
}

/// Copies the leader's WAL segments from `from` up to the minimum recovery point. The data directory already has the WAL before `from`.
pub(crate) async fn fetch_needed_wal(config: &InstanceConfig, source: &Client, from: Lsn) -> Result<(), InstanceError> {
    let needed = read_needed(config).await?;
    let begun = Tick::now();
    // Wait for the leader's flush first. WAL beyond its flush position is not yet a durable part of its history.
    while flushed_on(source).await? < needed.upto {
        let waited = Tick::now().since(begun);
        if waited > FLUSH_TIME_MAX {
            return Err(InstanceError::SqlTooSlow { doing: "flush the WAL on the leader", waited });
        }
        crate::slowness::pause(Duration::from_millis(20)).await;
    }
    for name in needed.segments(from) {
        let path = config.pg_wal().join(&name);
        let bytes = segment(source, &name, needed.segment_bytes).await?;
        let owner = config.owner();
        on_disk("write", &path.clone(), move || atomic_files::replace(&path, &bytes, owner, Survives::PowerLoss))
            .await?;
    }
    Ok(())
}

async fn read_needed(config: &InstanceConfig) -> Result<Needed, InstanceError> {
    let args = [config.data_dir.to_string_lossy().into_owned()];
    let run = config.programs().command(Program::PgControldata, args);
    let output = run.deadline(Duration::from_secs(10)).output().await?;
    let unreadable = || InstanceError::ForeignData { why: "its control file is not readable".to_string() };
    Needed::parse(&output.stdout).ok_or_else(unreadable)
}

/// Checks that `pg_wal` has every segment from the checkpoint in `backup_label` to the minimum recovery point.
pub(crate) async fn has_needed_wal(config: &InstanceConfig) -> Result<(), InstanceError> {
    let needed = read_needed(config).await?;
    let read = |path: &Path| fs::read_to_string(path).map_err(InstanceError::file("read", path));
    let (label, history) = (
        read(&config.data_dir.join("backup_label"))?,
        read(&config.pg_wal().join(timelines::history_name(needed.timeline)))?,
    );
    let answer = || InstanceError::SqlAnswer { doing: "read backup_label", answer: label.clone() };
    let from = first_needed(&label).ok_or_else(answer)?;
    match needed.read_by_recovery(from, &history).into_iter().find(|name| !fs::exists(config.pg_wal().join(name))) {
        Some(segment) => Err(InstanceError::RewindLacksWal { from, segment }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_reads_each_segment_on_the_newest_timeline_that_has_begun_in_it() {
        let needed = Needed { upto: Lsn(0x0500_0010), timeline: Timeline(8), segment_bytes: 16 << 20 };
        let history = "1\t0/1B64450\tno recovery target specified\n\n2\t0/40296A0\tx\n7\t0/50000A0\tx\n";
        assert_eq!(
            needed.read_by_recovery(Lsn(0x0100_0028), history),
            [
                "000000020000000000000001",
                "000000020000000000000002",
                "000000020000000000000003",
                "000000070000000000000004",
                "000000080000000000000005"
            ]
        );
    }

    #[test]
    fn recovery_begins_where_the_label_says() {
        let label = "START WAL LOCATION: 1/2000028 (file 000000010000000100000002)\nCHECKPOINT LOCATION: 1/2000060\n";
        assert_eq!(first_needed(label), Some(Lsn(0x1_0200_0028)));
        assert_eq!(first_needed("CHECKPOINT LOCATION: 1/2000060\n"), None);
    }

    #[test]
    fn the_segments_from_what_is_there_to_what_is_needed() {
        let text = "Minimum recovery ending location:     1/2000010\n\
                    Min recovery ending loc's timeline:   3\n\
                    Bytes per WAL segment:                16777216\n";
        let needed = Needed::parse(text).unwrap();
        assert_eq!(needed.segments(Lsn(0x1_0200_0000)), ["000000030000000100000002"]);
        assert_eq!(
            needed.segments(Lsn(0xffff_fff0)),
            [
                "0000000300000000000000FF",
                "000000030000000100000000",
                "000000030000000100000001",
                "000000030000000100000002"
            ]
        );
        // A position at the very end of a segment needs that segment, but not the next one.
        assert_eq!(
            Needed { upto: Lsn(0x0200_0000), ..needed }.segments(Lsn(0x0100_0000)),
            ["000000030000000000000001"]
        );
        assert!(Needed { upto: Lsn(0), ..needed }.segments(Lsn(0x0100_0000)).is_empty());
    }
}
