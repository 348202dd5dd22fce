//! Writes the archive's WAL into segment files that no Postgres reads yet. So pieces may be written in any order.

use super::folder::Folder;
use super::replayed::{Inspected, inspect};
use super::without_locks::remove_locks;
use crate::error::Result;
use crate::repository::Archive;
use crate::wal::chain::Chain;
use crate::wal::piece::Span;
use pgstead_types::Lsn;
use std::ops::Range;

/// The path and the size of each file that holds a part of `wal`.
pub fn segment_files(chain: &Chain, wal: Range<Lsn>) -> Vec<(String, u64)> {
    let end = wal.end;
    let file = |part: Range<Lsn>| (format!("pg_wal/{}", chain.segment_file(part.start, end)), chain.segment_size.0);
    chain.by_segment(wal).map(file).collect()
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Locks {
    #[default]
    Kept,
    /// For a hot standby that is read only between the steps of its replay.
    Removed,
}

/// `replay` is all WAL that Postgres will replay.
pub fn write_wal(
    archive: &Archive,
    chain: &Chain,
    span: &Span,
    replay: Range<Lsn>,
    locks: Locks,
    folder: &Folder<'_>,
) -> Result<Inspected> {
    let mut bytes = span.piece.read(archive)?;
    if locks == Locks::Removed {
        remove_locks(&mut bytes, span.piece.from, chain.segment_size);
    }
    let offset = |lsn: Lsn| (lsn.0 - span.piece.from.0) as usize;
    let found = inspect(&bytes[offset(span.from)..offset(span.to)], span.from, replay.start, chain.segment_size)?;
    for part in chain.by_segment(span.from..span.to) {
        let name = format!("pg_wal/{}", chain.segment_file(part.start, replay.end));
        folder.write(&name, part.start.0 % chain.segment_size.0, &bytes[offset(part.start)..offset(part.end)])?;
    }
    Ok(found)
}
