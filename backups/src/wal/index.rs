//! The index of the WAL: the extracts of many pieces in one object. It only makes a search quicker, so any part of it may be missing.

use super::extract::{Extract, Extractor};
use super::layout::{Fields, Relation};
use super::piece::numbers;
use crate::error::{Result, if_intact};
use crate::repository::Archive;
use pgstead_types::{Lsn, Timeline};
use std::collections::BTreeSet;

/// The first byte. A reader passes over an object with another one.
const VERSION: u8 = 1;
/// An object is stored at the first of these limits. With larger ones, a search reads more of the newest WAL itself. With smaller
/// ones, it reads more objects.
const WAL_BYTES_MAX: u64 = 128 << 20;
const PIECES_MAX: usize = 200;
const OBJECT_BYTES_MAX: usize = 4 << 20;

/// One object, with extracts that follow each other without a gap.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Indexed {
    pub from: Lsn,
    pub to: Lsn,
    pub timeline: Timeline,
}

impl Indexed {
    pub fn name(&self) -> String {
        format!("index/{:016X}-{:X}-{:X}", self.to.0, self.from.0, self.timeline.0)
    }

    pub fn parse(name: &str) -> Option<Self> {
        let [to, from, timeline] = numbers(name.strip_prefix("index/")?)?;
        Some(Self { from: Lsn(from), to: Lsn(to), timeline: Timeline(timeline as u32) })
    }

    /// Empty if the object is missing, damaged or of a later version.
    pub fn read(&self, archive: &Archive) -> Result<Vec<Extract>> {
        let bytes = if_intact(archive.get(&self.name()))?.unwrap_or_default();
        let mut fields = Fields(bytes.strip_prefix(&[VERSION]).unwrap_or_default());
        Ok(std::iter::from_fn(|| Extract::read(&mut fields)).collect())
    }
}

/// Collects the extracts of the pieces that a sender has stored.
#[derive(Default)]
pub struct Indexer {
    /// Autovacuum changes `pg_class` all the time. A search would read each such piece, if the index lacked those records.
    moved: BTreeSet<Relation>,
    horizon: Option<u32>,
    range: Option<Indexed>,
    pieces: usize,
    bytes: Vec<u8>,
}

impl Indexer {
    pub fn new(moved: BTreeSet<Relation>) -> Self {
        Self { moved, ..Self::default() }
    }

    pub fn begin_piece(&self, from: Lsn) -> Extractor {
        Extractor::new(from, self.horizon, self.moved.clone())
    }

    pub fn on_piece_stored(&mut self, archive: &Archive, timeline: Timeline, extractor: Extractor) {
        let extract;
        (extract, self.horizon) = extractor.finish();
        if self.range.is_some_and(|range| (range.timeline, range.to) != (timeline, extract.from)) {
            self.store(archive);
        }
        if self.range.is_none() {
            self.bytes.push(VERSION);
        }
        let from = self.range.map_or(extract.from, |range| range.from);
        (self.range, self.pieces) = (Some(Indexed { from, to: extract.to, timeline }), self.pieces + 1);
        extract.write(&mut self.bytes);
        if extract.to.0 - from.0 >= WAL_BYTES_MAX || self.pieces >= PIECES_MAX || self.bytes.len() >= OBJECT_BYTES_MAX {
            self.store(archive);
        }
    }

    /// A failure must not hold up the WAL. It costs a later search some time.
    pub fn store(&mut self, archive: &Archive) {
        let (Some(range), bytes) = (self.range.take(), std::mem::take(&mut self.bytes)) else { return };
        self.pieces = 0;
        if let Err(error) = archive.put(&range.name(), &bytes) {
            tracing::warn!(cluster = %archive.cluster, %error, "cannot store the index of some WAL");
        }
    }
}
