//! Reads and cleans up the timelines in `pg_wal`: history files, segment names, and the timeline of the WAL on disk.
//!
//! A *burned* timeline has only a placeholder history file. It makes Postgres skip that number when it chooses a timeline at promotion.

use pgstead_nofollow as fs;
use pgstead_types::{Lsn, Position, Timeline};
use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;

/// The text that marks a timeline history file as a placeholder. pgstead writes such files only to make Postgres skip those timeline
/// numbers at a promotion.
const BURNED: &str = "burned by pgstead";

/// The branch point of a timeline, from the last line of its history file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fork {
    pub parent: Timeline,
    pub at: Lsn,
    /// True if pgstead wrote this history file only to make Postgres skip the timeline's number. The record gave that number to a promotion
    /// that happened on another member, or not at all.
    pub burned: bool,
}

pub fn history_name(timeline: Timeline) -> String {
    format!("{:08X}.history", timeline.0)
}

/// The content of a placeholder history file, for a member on timeline `own`.
pub fn burned_history(own: Timeline) -> String {
    format!("{own}\t0/0\t{BURNED}\n")
}

pub fn parse_history(text: &str) -> Option<Fork> {
    let line = text.lines().map(str::trim).rfind(|line| !line.is_empty() && !line.starts_with('#'))?;
    let mut columns = line.splitn(3, '\t');
    let parent = Timeline(columns.next()?.trim().parse().ok()?);
    let at = columns.next()?.trim().parse().ok()?;
    Some(Fork { parent, at, burned: columns.next().is_some_and(|reason| reason.contains(BURNED)) })
}

/// All ancestors in a history file, oldest first, each with the LSN at which the history leaves it.
pub fn parse_forks(text: &str) -> Vec<Position> {
    text.lines().filter_map(parse_history).map(|fork| Position { timeline: fork.parent, lsn: fork.at }).collect()
}

/// Reads a timeline's branch point. Returns `Ok(None)` if its history file is missing or cannot be parsed.
pub fn read_fork(pg_wal: &Path, timeline: Timeline) -> io::Result<Option<Fork>> {
    match fs::read_to_string(pg_wal.join(history_name(timeline))) {
        Ok(text) => Ok(parse_history(&text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The timelines that have a history file in `pg_wal`, including placeholder files.
pub fn histories(pg_wal: &Path) -> io::Result<BTreeSet<Timeline>> {
    names(pg_wal, |name| name.strip_suffix(".history").filter(|number| number.len() == 8))
}

/// The timelines that have a segment in `pg_wal`.
pub(super) fn with_segments(pg_wal: &Path) -> io::Result<BTreeSet<Timeline>> {
    names(pg_wal, digits_of_segment)
}

/// The file name of a WAL segment. `number` is its start LSN divided by the segment size.
pub fn segment_name(timeline: Timeline, number: u64, segment_bytes: u64) -> String {
    let per_name = (1 << 32) / segment_bytes;
    format!("{:08X}{:08X}{:08X}", timeline.0, number / per_name, number % per_name)
}

/// The numbers of the segments from the one that contains `from` to the one that contains the last byte before `upto`.
pub fn segment_numbers(from: Lsn, upto: Lsn, segment_bytes: u64) -> RangeInclusive<u64> {
    from.0 / segment_bytes..=upto.0.saturating_sub(1) / segment_bytes
}

/// True for the name of a complete WAL segment, and false for a `.partial` one.
pub fn is_segment_name(name: &str) -> bool {
    name.len() == 24 && digits_of_segment(name).is_some()
}

/// The eight digits of the timeline in a segment's name.
fn digits_of_segment(name: &str) -> Option<&str> {
    let digits = name.strip_suffix(".partial").unwrap_or(name);
    (digits.len() == 24 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())).then(|| &digits[..8])
}

fn timeline_of_segment(name: &str) -> Option<Timeline> {
    u32::from_str_radix(digits_of_segment(name)?, 16).ok().map(Timeline)
}

/// The segment number in the name of a complete WAL segment, regardless of its timeline.
pub fn number_of_segment(name: &str, segment_bytes: u64) -> Option<u64> {
    let per_name = (1 << 32) / segment_bytes;
    if !is_segment_name(name) {
        return None;
    }
    let high = u64::from_str_radix(&name[8..16], 16).ok()?;
    Some(high * per_name + u64::from_str_radix(&name[16..], 16).ok()?)
}

/// The start LSN of the oldest complete segment. Recycled segments have names beyond the end of WAL, so they do not affect the result.
pub fn oldest_segment(pg_wal: &Path, segment_bytes: u64) -> io::Result<Option<Lsn>> {
    let mut oldest = None;
    for entry in fs::read_dir(pg_wal)? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| number_of_segment(name, segment_bytes));
        oldest = oldest.into_iter().chain(number).min();
    }
    Ok(oldest.map(|number: u64| Lsn(number * segment_bytes)))
}

fn names(pg_wal: &Path, number: impl Fn(&str) -> Option<&str>) -> io::Result<BTreeSet<Timeline>> {
    let mut found = BTreeSet::new();
    for entry in fs::read_dir(pg_wal)? {
        let name = entry?.file_name();
        let timeline = name.to_str().and_then(&number).and_then(|digits| u32::from_str_radix(digits, 16).ok());
        found.extend(timeline.map(Timeline));
    }
    Ok(found)
}

/// The timeline of the last WAL record before `end`: the highest one that has segments here and began before `end`. Placeholder timelines
/// do not count, nor do timelines whose history file arrived ahead of their WAL.
pub fn timeline_at(pg_wal: &Path, end: Lsn) -> io::Result<Timeline> {
    for timeline in with_segments(pg_wal)?.into_iter().rev() {
        if timeline == Timeline(1) {
            return Ok(timeline);
        }
        match read_fork(pg_wal, timeline)? {
            Some(fork) if fork.burned || fork.at >= end => {}
            // A timeline with segments but no history file counts as having begun before `end`, because a copied data directory may lack
            // the history files of old timelines.
            Some(_) | None => return Ok(timeline),
        }
    }
    Ok(Timeline(1))
}

/// The newest timeline after `own`, the timeline of this member's WAL, whose history file the member has received ahead of that timeline's
/// WAL. Placeholder history files do not count.
pub fn expected_after(pg_wal: &Path, own: Timeline) -> io::Result<Option<Timeline>> {
    for timeline in histories(pg_wal)?.into_iter().rev().take_while(|timeline| *timeline > own) {
        if !read_fork(pg_wal, timeline)?.is_some_and(|fork| fork.burned) {
            return Ok(Some(timeline));
        }
    }
    Ok(None)
}

/// Removes the history files and segments of all timelines after `own`, and returns those timelines. Such segments hold only WAL that `own`
/// also has, because an upstream sends a segment from its start. Left without their history file, they would be mistaken for the WAL's
/// timeline.
pub fn remove_after(pg_wal: &Path, own: Timeline) -> io::Result<Vec<Timeline>> {
    for entry in fs::read_dir(pg_wal)? {
        let entry = entry?;
        if entry.file_name().to_str().and_then(timeline_of_segment).is_some_and(|timeline| timeline > own) {
            fs::remove_file(entry.path())?;
        }
    }
    let mut removed = Vec::new();
    for timeline in histories(pg_wal)?.into_iter().rev().take_while(|timeline| *timeline > own) {
        fs::remove_file(pg_wal.join(history_name(timeline)))?;
        removed.push(timeline);
    }
    fs::open_dir(pg_wal)?.sync_all()?;
    Ok(removed)
}

/// Removes the placeholder history files above the newest real timeline, and returns their timelines. They remain after an abandoned
/// promotion, or if the upstream's real history file never arrived. Postgres would take the highest one as its recovery target.
pub fn remove_leading_burned(pg_wal: &Path) -> io::Result<Vec<Timeline>> {
    let mut removed = Vec::new();
    for timeline in histories(pg_wal)?.into_iter().rev() {
        if !read_fork(pg_wal, timeline)?.is_some_and(|fork| fork.burned) {
            break;
        }
        fs::remove_file(pg_wal.join(history_name(timeline)))?;
        removed.push(timeline);
    }
    fs::open_dir(pg_wal)?.sync_all()?;
    Ok(removed)
}

/// The timeline in a WAL file's name.
pub fn timeline_of_file(name: &str) -> Option<Timeline> {
    u32::from_str_radix(name.get(..8)?, 16).ok().map(Timeline)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const SEGMENT: &str = "000000000000000A";

    fn pg_wal(segments: &[u32], histories: &[(u32, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for timeline in segments {
            fs::write(dir.path().join(format!("{timeline:08X}{SEGMENT}")), "").unwrap();
        }
        for (timeline, text) in histories {
            fs::write(dir.path().join(history_name(Timeline(*timeline))), text).unwrap();
        }
        dir
    }

    #[test]
    fn a_timeline_counts_from_the_first_byte_after_its_fork() {
        let dir = pg_wal(&[1, 5], &[(5, "1\t0/A000100\tno recovery target specified\n")]);
        assert_eq!(timeline_at(dir.path(), Lsn(0xA00_0100)).unwrap(), Timeline(1));
        assert_eq!(timeline_at(dir.path(), Lsn(0xA00_0101)).unwrap(), Timeline(5));
    }

    #[test]
    fn the_oldest_segment_counts_on_whatever_timeline() {
        let dir = pg_wal(&[1, 5], &[(5, "1\t0/A000100\tno recovery target specified\n")]);
        fs::write(dir.path().join("000000050000000100000002"), "").unwrap();
        assert_eq!(oldest_segment(dir.path(), 16 << 20).unwrap(), Some(Lsn(0xA00_0000)));
        assert_eq!(oldest_segment(pg_wal(&[], &[]).path(), 16 << 20).unwrap(), None);
    }

    #[test]
    fn a_history_file_without_wal_is_no_timeline_here() {
        let burned = burned_history(Timeline(1));
        let dir = pg_wal(&[1], &[(2, &burned), (5, "1\t0/100\treason\n")]);
        assert_eq!(timeline_at(dir.path(), Lsn(0xA00_0100)).unwrap(), Timeline(1));
    }

    #[test]
    fn a_history_without_its_wal_is_expected_and_can_be_removed() {
        let burned = burned_history(Timeline(1));
        let fork = "1\t0/100\treason\n";
        let dir = pg_wal(&[1, 4], &[(2, &burned), (3, &burned), (4, fork), (5, &burned)]);
        assert_eq!(timeline_at(dir.path(), Lsn(0x100)).unwrap(), Timeline(1), "it was sent what came before the fork");
        assert_eq!(expected_after(dir.path(), Timeline(1)).unwrap(), Some(Timeline(4)));
        assert_eq!(expected_after(dir.path(), Timeline(4)).unwrap(), None);
        assert_eq!(remove_after(dir.path(), Timeline(1)).unwrap(), [5, 4, 3, 2].map(Timeline));
        assert_eq!(expected_after(dir.path(), Timeline(1)).unwrap(), None);
        assert_eq!(timeline_at(dir.path(), Lsn(0x100)).unwrap(), Timeline(1));
    }

    #[test]
    fn burned_numbers_go_unless_a_true_timeline_stands_above_them() {
        let burned = burned_history(Timeline(1));
        let left_over = pg_wal(&[1], &[(2, &burned), (3, &burned)]);
        assert_eq!(remove_leading_burned(left_over.path()).unwrap(), [Timeline(3), Timeline(2)]);
        let promoted = pg_wal(&[1, 4], &[(2, &burned), (3, &burned), (4, "1\t0/100\treason\n"), (5, &burned)]);
        assert_eq!(remove_leading_burned(promoted.path()).unwrap(), [Timeline(5)]);
        assert_eq!(histories(promoted.path()).unwrap(), [2, 3, 4].map(Timeline).into());
    }

    #[test]
    fn the_last_line_of_a_history_is_where_it_began() {
        let text = "1\t0/3000000\tfirst\n\n3\t0/5000000\tsecond\n";
        let fork = Fork { parent: Timeline(3), at: Lsn(0x500_0000), burned: false };
        assert_eq!(parse_history(text), Some(fork));
    }
}
