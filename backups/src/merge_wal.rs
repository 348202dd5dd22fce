//! Joins pieces of a few seconds into large ones, so that listings and restores stay quick. Retention deletes the small ones.

use crate::catalog::Catalog;
use crate::error::{Error, Result, if_intact};
use crate::repository::Archive;
use crate::wal::piece::{PIECE_BYTES, Piece};
use crate::wal::records::Records;
use crate::work::{Progress, each};

/// Fewer are not worth reading and writing again.
const PIECES_MIN: usize = 16;

pub fn merge(archive: &Archive, catalog: &Catalog, progress: &Progress) -> Result<()> {
    let mut groups: Vec<Vec<Piece>> = Vec::new();
    let spans = catalog.runs.iter().flat_map(|run| &run.spans);
    for piece in
        spans.map(|span| span.piece).filter(|piece| piece.to.0 - piece.from.0 < PIECE_BYTES / PIECES_MIN as u64)
    {
        let follows =
            |group: &[Piece]| group.last().is_some_and(|last| (last.timeline, last.to) == (piece.timeline, piece.from));
        match groups.last_mut() {
            Some(group) if follows(group) && piece.to.0 - group[0].from.0 <= PIECE_BYTES => group.push(piece),
            _ => groups.push(vec![piece]),
        }
    }
    groups.retain(|group| group.len() >= PIECES_MIN);
    let join = |group: &Vec<Piece>| {
        let parts = group.iter().map(|piece| progress.check().and_then(|()| piece.read(archive)));
        let bytes = parts.collect::<Result<Vec<_>>>()?.concat();
        let Piece { timeline, from, .. } = group[0];
        let joined = Piece::of(timeline, from, Records::new(&bytes, from, catalog.chain.segment_size));
        let stored = archive.put(&joined.name(), &bytes[..(joined.to.0 - from.0) as usize]);
        // Restores prefer it to its parts from now on.
        if if_intact(joined.read(archive))?.is_none() {
            archive.delete(&joined.name())?;
            return stored.and(Err(Error::damaged(&joined.name(), "it is not what was written")));
        }
        stored
    };
    each(&groups, join).map(drop)
}
