//! A piece is WAL of one timeline that ends with a whole record. Its name says what it holds, so a listing is enough to search the WAL.

use super::chain::Chain;
use super::records::{Kind, Record};
use crate::error::{Error, Result};
use crate::repository::Archive;
use pgstead_types::backups::Moment;
use pgstead_types::{Lsn, Position, Timeline};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Only a single record that is larger makes a larger piece.
pub const PIECE_BYTES: u64 = 16 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Piece {
    pub timeline: Timeline,
    pub from: Lsn,
    pub to: Lsn,
    /// The least and the greatest time stamp in it.
    pub times: Option<(Moment, Moment)>,
    /// The least and the greatest transaction that commits in it.
    pub xids: Option<(u32, u32)>,
    /// The number of restore points.
    pub points: u64,
}

fn widen<T: Ord + Copy>(bounds: &mut Option<(T, T)>, value: T) {
    *bounds = Some(bounds.map_or((value, value), |(least, most)| (least.min(value), most.max(value))));
}

impl Piece {
    pub fn of(timeline: Timeline, from: Lsn, records: impl Iterator<Item = Record>) -> Self {
        let mut piece = Self { timeline, from, to: from, times: None, xids: None, points: 0 };
        for record in records {
            piece.to = record.end;
            if let Some(time) = record.time() {
                widen(&mut piece.times, time);
            }
            match record.kind {
                Kind::Commit { xid: Some(xid), .. } => widen(&mut piece.xids, xid),
                Kind::Point { .. } => piece.points += 1,
                _ => {}
            }
        }
        piece
    }

    /// The names of all pieces that end at `lsn` or later sort behind this.
    pub fn names_from(lsn: Lsn) -> String {
        format!("wal/{:016X}", lsn.0)
    }

    pub fn name(&self) -> String {
        let ((first, last), (least, most)) = (self.times.unwrap_or_default(), self.xids.unwrap_or_default());
        let (to, from, timeline) = (Self::names_from(self.to), self.from.0, self.timeline.0);
        format!("{to}-{from:X}-{timeline:X}-{:X}-{:X}-{least:X}-{most:X}-{:X}", first.0, last.0, self.points)
    }

    pub fn parse(name: &str) -> Option<Self> {
        let [to, from, timeline, first, last, least, most, points] = numbers(name.strip_prefix("wal/")?)?;
        let piece = Self {
            timeline: Timeline(timeline as u32),
            from: Lsn(from),
            to: Lsn(to),
            times: (last != 0).then_some((Moment(first as i64), Moment(last as i64))),
            xids: (most != 0).then_some((least as u32, most as u32)),
            points,
        };
        (from < to && piece.name() == name).then_some(piece)
    }

    pub fn read(&self, archive: &Archive) -> Result<Vec<u8>> {
        let bytes = archive.get(&self.name())?;
        if bytes.len() as u64 == self.to.0 - self.from.0 {
            Ok(bytes)
        } else {
            Err(Error::damaged(&self.name(), "its size is wrong"))
        }
    }
}

pub fn numbers<const N: usize>(text: &str) -> Option<[u64; N]> {
    text.split('-').map(|part| u64::from_str_radix(part, 16).ok()).collect::<Option<Vec<_>>>()?.try_into().ok()
}

/// "At this time the WAL ended here." Without it a cluster that writes nothing would look like a sender that has died.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Alive {
    pub end: Position,
    pub at: Moment,
}

impl Alive {
    pub fn name(&self) -> String {
        format!("alive/{:X}-{:X}-{:X}", self.end.timeline.0, self.end.lsn.0, self.at.0)
    }

    pub fn parse(name: &str) -> Option<Self> {
        let [timeline, lsn, at] = numbers(name.strip_prefix("alive/")?)?;
        Some(Self { end: Position { timeline: Timeline(timeline as u32), lsn: Lsn(lsn) }, at: Moment(at as i64) })
    }
}

/// The part of a piece that a restore uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    pub piece: Piece,
    pub from: Lsn,
    pub to: Lsn,
}

/// WAL without a gap, in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Run {
    pub from: Lsn,
    pub to: Lsn,
    pub spans: Vec<Span>,
}

impl Run {
    pub fn between(&self, from: Lsn, to: Lsn) -> Vec<Span> {
        let cut = |span: &Span| Span { from: span.from.max(from), to: span.to.min(to), ..*span };
        self.spans.iter().map(cut).filter(|span| span.from < span.to).collect()
    }
}

/// The WAL along a chain, oldest first. Of pieces that overlap, the one that begins first and reaches farthest is used.
pub fn calc_runs(chain: &Chain, pieces: impl Iterator<Item = Piece>) -> Vec<Run> {
    let parts: BTreeMap<_, _> = chain.parts().collect();
    let on_chain = |piece: Piece| {
        let part = parts.get(&piece.timeline)?;
        Some(Span { piece, from: piece.from.max(part.start), to: piece.to.min(part.end) })
            .filter(|span| span.from < span.to)
    };
    let mut spans: Vec<Span> = pieces.filter_map(on_chain).collect();
    spans.sort_by_key(|span| (span.from, Reverse(span.to)));
    let mut runs: Vec<Run> = Vec::new();
    for span in spans {
        match runs.last_mut() {
            Some(run) if span.to <= run.to => {}
            Some(run) if span.from <= run.to => {
                run.spans.push(Span { from: run.to, ..span });
                run.to = span.to;
            }
            _ => runs.push(Run { from: span.from, to: span.to, spans: vec![span] }),
        }
    }
    runs
}
