//! The timelines that lead to a leader's own. WAL beyond the fork of a timeline is abandoned, and no restore follows it.

use pgstead_types::{Bytes, Lsn, Position, Timeline};
use serde::{Deserialize, Serialize};
use std::ops::Range;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Chain {
    pub timeline: Timeline,
    /// Each ancestor with the position where it was left, oldest first.
    pub forks: Vec<Position>,
    pub segment_size: Bytes,
}

impl Chain {
    /// From the timeline's history file, which also has promotions that nobody lived to record.
    pub fn parse(timeline: Timeline, history: &str, segment_size: Bytes) -> Option<Self> {
        let fork = |line: &str| {
            let mut words = line.split_whitespace();
            Some(Position { timeline: Timeline(words.next()?.parse().ok()?), lsn: words.next()?.parse().ok()? })
        };
        let lines = history.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        Some(Self { timeline, forks: lines.map(fork).collect::<Option<_>>()?, segment_size })
    }

    pub fn name(timeline: Timeline) -> String {
        format!("chain/{:08X}", timeline.0)
    }

    /// Each timeline with its part of the WAL, newest first. A timeline may have been left before it began; its part is empty then.
    pub fn parts(&self) -> impl Iterator<Item = (Timeline, Range<Lsn>)> {
        let timelines = std::iter::once(self.timeline).chain(self.forks.iter().rev().map(|fork| fork.timeline));
        let begins = self.forks.iter().rev().map(|fork| fork.lsn).chain([Lsn(0)]);
        timelines.zip(begins).scan(Lsn(u64::MAX), |end, (timeline, begin)| {
            let part = begin.min(*end)..*end;
            *end = part.start;
            Some((timeline, part))
        })
    }

    /// The timeline of the byte at `lsn`, and where that timeline ends.
    pub fn at(&self, lsn: Lsn) -> (Timeline, Lsn) {
        let found = self.parts().find(|(_, part)| part.contains(&lsn));
        found.map_or((self.timeline, Lsn(u64::MAX)), |(timeline, part)| (timeline, part.end))
    }

    /// The position of a WAL that ends at `lsn`.
    pub fn ending(&self, lsn: Lsn) -> Position {
        Position { timeline: self.at(Lsn(lsn.0.saturating_sub(1))).0, lsn }
    }

    pub fn contains(&self, end: Position) -> bool {
        self.ending(end.lsn) == end
    }

    /// Like [`Self::contains`], but a standby that stands at a fork may name either timeline.
    pub fn leads_through(&self, end: Position) -> bool {
        self.contains(end) || self.at(end.lsn).0 == end.timeline
    }

    pub fn history_file(&self, timeline: Timeline) -> String {
        let before = self.forks.iter().filter(|fork| fork.timeline < timeline);
        before.map(|fork| format!("{}\t{}\trestored\n", fork.timeline, fork.lsn)).collect()
    }

    /// The segment that holds the byte at `lsn`.
    pub fn segment(&self, lsn: Lsn) -> Range<Lsn> {
        let begin = lsn.0 - lsn.0 % self.segment_size.0;
        Lsn(begin)..Lsn(begin + self.segment_size.0)
    }

    /// A range, cut where segments end.
    pub fn by_segment(&self, range: Range<Lsn>) -> impl Iterator<Item = Range<Lsn>> {
        let begins = std::iter::successors(Some(range.start), |at| Some(self.segment(*at).end));
        begins.take_while(move |at| *at < range.end).map(move |at| at..self.segment(at).end.min(range.end))
    }

    /// The file with the byte at `lsn`, in a WAL that ends at `end`. A new timeline begins with a copy of its parent's last segment,
    /// so the segment's last byte decides.
    pub fn segment_file(&self, lsn: Lsn, end: Lsn) -> String {
        let timeline = self.ending(self.segment(lsn).end.min(end)).timeline;
        format!("{:08X}{:08X}{:08X}", timeline.0, lsn.0 >> 32, (lsn.0 & 0xffff_ffff) / self.segment_size.0)
    }
}
