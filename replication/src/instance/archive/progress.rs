//! How far the archive is complete. Members tell each other, and each reads the answers in the light of its own history.

use crate::instance::wal::timelines;
use pgstead_nofollow as fs;
use pgstead_types::{Lsn, Position, Timeline, WallTime};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use std::time::Duration;

/// A gap is remembered for this long. Nothing tells pgstead that the user has taken a new backup.
const GAP_KEPT: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ArchiveProgress {
    /// Every segment before this position is archived, or lies in a gap.
    pub complete: Position,
    /// The command has got the history files up to this timeline.
    pub histories: Timeline,
    pub gap: Option<ArchiveGap>,
}

/// The range that holds all segments which were given up lately.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ArchiveGap {
    pub from: Lsn,
    pub to: Lsn,
    /// When the last one was given up.
    pub at: WallTime,
}

pub(super) fn join_gaps(gaps: impl IntoIterator<Item = Option<ArchiveGap>>, now: WallTime) -> Option<ArchiveGap> {
    let recent = gaps.into_iter().flatten().filter(|gap| now < gap.at.plus(GAP_KEPT));
    recent.reduce(|one, other| ArchiveGap {
        from: one.from.min(other.from),
        to: one.to.max(other.to),
        at: one.at.max(other.at),
    })
}

/// A timeline with its ancestors.
#[derive(Clone, Debug)]
pub(super) struct History {
    pub timeline: Timeline,
    /// Each ancestor with its end, oldest first.
    pub forks: Vec<Position>,
    pub segment_bytes: u64,
}

impl History {
    pub fn read(pg_wal: &Path, timeline: Timeline, segment_bytes: u64) -> io::Result<Self> {
        let forks = match fs::read_to_string(pg_wal.join(timelines::history_name(timeline))) {
            Ok(text) => timelines::parse_forks(&text),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };
        Ok(Self { timeline, forks, segment_bytes })
    }

    /// The history before the last promotion, and its end.
    pub fn before_promotion(&self) -> Option<(Self, Lsn)> {
        let (fork, earlier) = self.forks.split_last()?;
        Some((Self { timeline: fork.timeline, forks: earlier.to_vec(), segment_bytes: self.segment_bytes }, fork.lsn))
    }

    /// The number of the first segment of this history that `complete` does not cover. A former leader may have archived WAL beyond the
    /// fork, which is not this history's. `None` for an abandoned or later timeline.
    pub fn first_missing(&self, complete: Position) -> Option<u64> {
        let of_ancestor = self.forks.iter().find(|fork| fork.timeline == complete.timeline).map(|fork| fork.lsn);
        let end = if complete.timeline == self.timeline { complete.lsn } else { of_ancestor? };
        Some(complete.lsn.min(end).0 / self.segment_bytes)
    }

    /// A segment belongs to the timeline that has its last byte.
    pub fn name_of(&self, number: u64) -> String {
        let ancestor = self.forks.iter().find(|fork| fork.lsn.0 / self.segment_bytes > number);
        timelines::segment_name(ancestor.map_or(self.timeline, |fork| fork.timeline), number, self.segment_bytes)
    }

    /// The furthest progress in this history, with the gaps of all.
    pub fn merge(&self, known: &[ArchiveProgress], now: WallTime) -> Option<ArchiveProgress> {
        let best = known.iter().max_by_key(|one| (self.first_missing(one.complete), one.complete))?;
        let own = known.iter().filter(|one| self.first_missing(one.complete).is_some());
        Some(ArchiveProgress {
            complete: best.complete,
            histories: own.map(|one| one.histories).max().unwrap_or(best.histories),
            gap: join_gaps(known.iter().map(|one| one.gap), now),
        })
    }
}

/// The end of a segment. `None` for the name of any other file.
pub(super) fn end_of(name: &str, segment_bytes: u64) -> Option<Position> {
    let lsn = Lsn(timelines::number_of_segment(name, segment_bytes)?.checked_add(1)?.checked_mul(segment_bytes)?);
    Some(Position { timeline: timelines::timeline_of_file(name)?, lsn })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: u64 = 16 << 20;

    fn at(timeline: u32, lsn: u64) -> Position {
        Position { timeline: Timeline(timeline), lsn: Lsn(lsn) }
    }

    /// Timeline 1 ends within segment 5, and timeline 2 with the last byte of segment 7. Timeline 3 was abandoned.
    fn history() -> History {
        let forks = vec![at(1, 5 * SEGMENT + 100), at(2, 8 * SEGMENT)];
        History { timeline: Timeline(4), forks, segment_bytes: SEGMENT }
    }

    #[test]
    fn the_segment_of_a_fork_belongs_to_the_later_timeline() {
        let found = [4, 5, 7, 8].map(|number| timelines::timeline_of_file(&history().name_of(number)).unwrap().0);
        assert_eq!(found, [1, 2, 2, 4]);
    }

    #[test]
    fn wal_that_was_archived_beyond_a_fork_does_not_count() {
        let first = |timeline, number: u64| history().first_missing(at(timeline, number * SEGMENT));
        assert_eq!([first(1, 3), first(1, 9), first(3, 20), first(4, 9)], [Some(3), Some(5), None, Some(9)]);
        let known = [at(3, 20 * SEGMENT), at(1, 9 * SEGMENT), at(2, 6 * SEGMENT)];
        let known = known.map(|complete| ArchiveProgress { complete, histories: complete.timeline, gap: None });
        assert_eq!(history().merge(&known, WallTime(0)), Some(known[2]));
    }

    #[test]
    fn gaps_are_joined_and_forgotten_after_a_day() {
        let gap = |from, to, at| Some(ArchiveGap { from: Lsn(from), to: Lsn(to), at: WallTime(at) });
        let all = [gap(1, 2, 0), None, gap(5, 6, 1000)];
        assert_eq!(join_gaps(all, WallTime(2000)), gap(1, 6, 1000));
        assert_eq!(join_gaps(all, WallTime(0).plus(GAP_KEPT)), gap(5, 6, 1000));
    }
}
