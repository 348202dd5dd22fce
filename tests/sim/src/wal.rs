//! The simulated WAL: a list of records with their end positions and timelines. Two members' WAL is the same as far as their records are
//! equal.

use pgstead_types::report::following::WalHistory;
use pgstead_types::{Lsn, Position, Timeline};

/// One WAL record. It begins where the previous record ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WalRecord {
    pub end: u64,
    pub timeline: u32,
    pub what: WalContent,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WalContent {
    /// The WAL that `initdb` writes.
    Made,
    /// The commit of a client's numbered row.
    Row(u64),
    /// A large amount of WAL from a transaction that never commits.
    Bulk,
    /// A WAL record in which the primary announces its new value of `max_connections` to the standbys.
    MaxConnections(u64),
    EndOfRecovery,
    Checkpoint,
    ShutdownCheckpoint,
}

const BEGIN: u64 = 0x100_0000;
const BYTES: u64 = 0x80;
const BULK_BYTES: u64 = 0x10_0000;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Wal {
    records: Vec<WalRecord>,
}

impl Wal {
    pub fn made() -> Self {
        Self { records: vec![WalRecord { end: BEGIN + BYTES, timeline: 1, what: WalContent::Made }] }
    }
    pub fn len(&self) -> usize {
        self.records.len()
    }
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }
    pub fn records(&self) -> &[WalRecord] {
        &self.records
    }
    /// The LSN at which the first `count` records end.
    pub fn lsn(&self, count: usize) -> Lsn {
        Lsn(count.checked_sub(1).and_then(|n| self.records.get(n)).map_or(BEGIN, |record| record.end))
    }
    pub fn timeline(&self, count: usize) -> u32 {
        count.checked_sub(1).and_then(|n| self.records.get(n)).map_or(1, |record| record.timeline)
    }
    pub fn position(&self, count: usize) -> Position {
        Position { timeline: Timeline(self.timeline(count)), lsn: self.lsn(count) }
    }
    pub fn history(&self, count: usize) -> WalHistory {
        let forks = (1..count).filter(|n| self.timeline(*n) != self.timeline(n + 1)).map(|n| self.position(n));
        WalHistory { end: self.position(count), forks: forks.collect() }
    }
    /// Appends a record, and returns the LSN of its end.
    pub fn write(&mut self, timeline: u32, what: WalContent) -> Lsn {
        let bytes = if what == WalContent::Bulk { BULK_BYTES } else { BYTES };
        let end = self.lsn(self.len()).0 + bytes;
        self.records.push(WalRecord { end, timeline, what });
        Lsn(end)
    }
    pub fn extend(&mut self, more: &[WalRecord]) {
        self.records.extend_from_slice(more);
    }
    pub fn truncate(&mut self, count: usize) {
        self.records.truncate(count);
    }
    pub fn first(&self, count: usize) -> Self {
        Self { records: self.records[..count.min(self.len())].to_vec() }
    }
    /// Whether this WAL begins with the first `count` records of `other`.
    pub fn begins_with(&self, other: &Wal, count: usize) -> bool {
        count <= self.len() && self.records[..count] == other.records[..count]
    }
    /// Postgres' own check of a connecting standby: its timeline is in this WAL's history, and it is not past the fork point.
    /// Like Postgres, this does not compare the contents of the records.
    pub fn admits(&self, at: Position) -> bool {
        let last = self.records.iter().rposition(|record| record.timeline == at.timeline.0);
        let is_current = self.timeline(self.len()) == at.timeline.0;
        last.is_some_and(|n| is_current || at.lsn.0 <= self.records[n].end)
    }
    pub fn rows(&self, count: usize) -> impl Iterator<Item = u64> + '_ {
        self.records[..count.min(self.len())].iter().filter_map(|record| match record.what {
            WalContent::Row(row) => Some(row),
            _ => None,
        })
    }
    /// The timelines in this WAL, oldest first.
    pub fn timelines(&self) -> Vec<u32> {
        let mut all: Vec<u32> = self.records.iter().map(|record| record.timeline).collect();
        all.dedup();
        all
    }
}
