//! Feeds a replay with the extracts of some WAL, in order. They come from the index, or else from the WAL itself.

use super::replay::{OnCommit, Replay};
use crate::catalog::Catalog;
use crate::error::Result;
use crate::repository::Archive;
use crate::wal::extract::{Extract, Extractor, Kept, PARTS};
use crate::wal::index::Indexed;
use crate::wal::layout::Relation;
use crate::wal::piece::Span;
use crate::wal::records::Records;
use crate::work::{Progress, each};
use pgstead_types::Lsn;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

/// So many objects are read at once, and then held in memory.
const STEPS_AT_ONCE: usize = 24;

pub struct Walk<'a> {
    pub archive: &'a Archive,
    pub catalog: &'a Catalog,
    /// WAL without a gap, from the start of a backup on.
    pub wal: &'a [Span],
    pub progress: &'a Progress,
    /// The replay sees every commit in this range, so the index is not used there.
    pub exact: Range<Lsn>,
}

impl Walk<'_> {
    pub fn run(&self, replay: &mut Replay<'_>, on_commit: OnCommit<'_>) -> Result<()> {
        loop {
            let rewinds = replay.rewinds;
            self.run_until_rewind(replay, on_commit)?;
            if replay.rewinds == rewinds {
                return Ok(());
            }
        }
    }

    fn run_until_rewind(&self, replay: &mut Replay<'_>, on_commit: OnCommit<'_>) -> Result<()> {
        let rewinds = replay.rewinds;
        for steps in self.calc_steps().chunks(STEPS_AT_ONCE) {
            let (moved, moves) = (replay.moved_catalogs(), replay.moves);
            let read = each(steps, |(range, indexed)| self.read_step(range, *indexed, &moved))?;
            let mut extracts: Vec<Extract> = read.into_iter().flatten().collect();
            extracts.sort_by_key(|extract| extract.from);
            for Extract { from, to, skipped, counts, records } in extracts {
                self.progress.check()?;
                replay.on_counts(&counts);
                let (mut records, mut at, mut checked) = (VecDeque::from(records), from, moves);
                loop {
                    // A catalog has moved to a file whose records were left out.
                    if checked != replay.moves {
                        let moved = replay.moved_catalogs();
                        if lacks(&skipped, &moved) {
                            records = self.read_records(at..to, &moved)?.into();
                        }
                        checked = replay.moves;
                    }
                    let Some(record) = records.pop_front() else { break };
                    replay.on_record(&record, on_commit)?;
                    if replay.rewinds != rewinds {
                        return Ok(());
                    }
                    at = record.end;
                }
            }
        }
        replay.ensure_consistent()
    }

    /// Ranges that cover the WAL. Each is within one object of the index, or else within one piece.
    fn calc_steps(&self) -> Vec<(Range<Lsn>, Option<Indexed>)> {
        let Some((first, last)) = self.wal.first().zip(self.wal.last()) else { return Vec::new() };
        let parts: Vec<_> = self.catalog.chain.parts().collect();
        let mut index: Vec<Indexed> = self.catalog.objects.keys().filter_map(|name| Indexed::parse(name)).collect();
        index.sort();
        let (mut steps, mut at) = (Vec::new(), first.from);
        for indexed in index {
            let Some((_, part)) = parts.iter().find(|(timeline, _)| *timeline == indexed.timeline) else { continue };
            let range = indexed.from.max(part.start).max(at)..indexed.to.min(part.end).min(last.to);
            if !range.is_empty() && !self.is_exact(&range) {
                steps.extend(self.spans(at..range.start).map(|span| (span.from..span.to, None)));
                at = range.end;
                steps.push((range, Some(indexed)));
            }
        }
        steps.extend(self.spans(at..last.to).map(|span| (span.from..span.to, None)));
        steps
    }

    fn is_exact(&self, range: &Range<Lsn>) -> bool {
        range.start < self.exact.end && self.exact.start < range.end
    }

    fn spans(&self, range: Range<Lsn>) -> impl Iterator<Item = Span> {
        let Range { start, end } = range;
        let later = self.wal[self.wal.partition_point(|span| span.to <= start)..].iter();
        let cut = later.map(move |span| Span { from: span.from.max(start), to: span.to.min(end), ..*span });
        cut.take_while(|span| span.from < span.to)
    }

    fn read_step(
        &self,
        range: &Range<Lsn>,
        indexed: Option<Indexed>,
        moved: &BTreeSet<Relation>,
    ) -> Result<Vec<Extract>> {
        self.progress.check()?;
        let (mut extracts, mut at) = (Vec::new(), range.start);
        for extract in indexed.map(|indexed| indexed.read(self.archive)).transpose()?.unwrap_or_default() {
            // One that reaches beyond a fork counts rows of transactions whose ids are given again.
            if at <= extract.from && extract.to <= range.end && !lacks(&extract.skipped, moved) {
                extracts.extend(self.read_wal(at..extract.from, moved)?);
                at = extract.to;
                extracts.push(extract);
            }
        }
        extracts.extend(self.read_wal(at..range.end, moved)?);
        Ok(extracts)
    }

    fn read_records(&self, range: Range<Lsn>, moved: &BTreeSet<Relation>) -> Result<Vec<Kept>> {
        Ok(self.read_wal(range, moved)?.into_iter().flat_map(|extract| extract.records).collect())
    }

    fn read_wal(&self, range: Range<Lsn>, moved: &BTreeSet<Relation>) -> Result<Vec<Extract>> {
        let extract = |Span { piece, from, to }: Span| -> Result<Extract> {
            self.progress.check()?;
            let bytes = piece.read(self.archive)?;
            let within = (from.0 - piece.from.0) as usize..(to.0 - piece.from.0) as usize;
            let mut records = Records::new(&bytes[within], from, self.catalog.chain.segment_size);
            let mut extractor = Extractor::new(from, None, moved.clone());
            extractor.keeps_all_commits = self.is_exact(&(from..to));
            while let Some(record) = records.next() {
                extractor.on_record(&record, records.last_bytes());
            }
            Ok(extractor.finish().0)
        };
        self.spans(range).map(extract).collect()
    }
}

fn lacks(skipped: &[Relation], moved: &BTreeSet<Relation>) -> bool {
    moved.iter().any(|relation| skipped.binary_search(relation).is_ok())
        || skipped.iter().any(|relation| PARTS.contains(&relation.file))
}
