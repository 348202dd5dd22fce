//! Marks the WAL records that create a tablespace. No restore replays one.
//!
//! The record holds an absolute path. A replay fails on a host without that directory, and overwrites the live cluster's files on a
//! host that has it (Postgres manual, "Continuous Archiving", "Caveats").

use super::piece::{Piece, Run, Span, numbers};
use super::records::{Kind, Records};
use crate::error::Result;
use crate::repository::Archive;
use pgstead_types::backups::Moment;
use pgstead_types::{Bytes, Lsn, Position, Timeline};

/// One `CREATE TABLESPACE` record. It is stored as the name of an empty object, so a listing is enough to plan a restore.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct TablespaceMark {
    pub begin: Lsn,
    pub end: Position,
    /// The WAL before the record has every commit up to this time. Zero if the record's piece has no commit.
    pub until: Moment,
}

impl TablespaceMark {
    fn name(&self) -> String {
        format!("tablespaces/{:X}-{:X}-{:X}-{:X}", self.end.timeline.0, self.begin.0, self.end.lsn.0, self.until.0)
    }

    pub fn parse(name: &str) -> Option<Self> {
        let [timeline, begin, end, until] = numbers(name.strip_prefix("tablespaces/")?)?;
        let end = Position { timeline: Timeline(timeline as u32), lsn: Lsn(end) };
        Some(Self { begin: Lsn(begin), end, until: Moment(until as i64) })
    }
}

/// Stores a mark for each such record in the bytes of a piece.
pub fn mark_tablespaces(archive: &Archive, piece: &Piece, bytes: &[u8], segment_size: Bytes) -> Result<()> {
    let (mut marks, mut dated, mut last_time) = (Vec::<TablespaceMark>::new(), 0, Moment::default());
    for record in Records::new(bytes, piece.from, segment_size) {
        if record.kind == Kind::CreateTablespace {
            let end = Position { timeline: piece.timeline, lsn: record.end };
            marks.push(TablespaceMark { begin: record.begin, end, until: last_time });
        } else if let Some(time) = record.time() {
            marks[dated..].iter_mut().for_each(|mark| mark.until = Moment(time.0.saturating_sub(1)));
            (dated, last_time) = (marks.len(), time);
        }
    }
    marks.iter().try_for_each(|mark| archive.put(&mark.name(), &[]))
}

/// Cuts a run in front of each marked record. `marks` are in the order of the WAL.
pub fn cut_at_marks(run: &Run, marks: &[TablespaceMark]) -> Vec<Run> {
    let inner = marks.iter().map(|mark| mark.begin).filter(|begin| run.from < *begin && *begin < run.to);
    let mut borders: Vec<Lsn> = [run.from].into_iter().chain(inner).chain([run.to]).collect();
    borders.dedup();
    let part = |(&from, &to): (&Lsn, &Lsn)| {
        let cut = |span: &Span| Span { from: span.from.max(from), to: span.to.min(to), ..*span };
        Run { from, to, spans: run.spans.iter().map(cut).filter(|span| span.from < span.to).collect() }
    };
    borders.iter().zip(&borders[1..]).map(part).collect()
}
