//! Adds WAL to a data directory that has all WAL before it. A standby may be replaying from that directory meanwhile.

use super::folder::Folder;
use super::replayed;
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::repository::Archive;
use crate::wal::chain::Chain;
use crate::wal::piece::Span;
use crate::wal::records::{End, Records};
use crate::work::Progress;
use pgstead_types::{Lsn, Position};
use std::ops::Range;
use std::path::Path;

/// Makes the WAL of a stopped copy end exactly at `stop`. The copy has the WAL up to `from` or further. It can be repeated.
pub fn extend_wal(archive: &Archive, from: Position, stop: Position, into: &Path, progress: &Progress) -> Result<()> {
    let (catalog, folder) = (Catalog::read(archive)?, Folder::lock(into, progress)?);
    let spans = catalog.wal_between(from, stop)?;
    if has_record_at(&folder, &catalog.chain, stop.lsn) {
        return Err(Error::Refused(format!(
            "the copy has WAL beyond {stop}; choose a later time, or restore a backup"
        )));
    }
    progress.begin(stop.lsn.bytes_since(from.lsn));
    spans.iter().try_for_each(|span| {
        append(archive, &catalog.chain, span, &folder)?;
        progress.add(span.to.bytes_since(span.from).0)
    })
}

/// Asks for archive recovery, as a restore does. It is for the data that a delta has turned into a newer version's.
pub fn request_replay(into: &Path, progress: &Progress) -> Result<()> {
    Folder::lock(into, progress)?.put("recovery.signal", &[])
}

fn has_record_at(folder: &Folder<'_>, chain: &Chain, lsn: Lsn) -> bool {
    // A page header and a record's length are enough to tell.
    let mut bytes = vec![0; chain.segment(lsn).end.bytes_since(lsn).0.min(48) as usize];
    let name = format!("pg_wal/{}", chain.segment_file(lsn, Lsn(lsn.0 + 1)));
    folder.read(&name, lsn.0 % chain.segment_size.0, &mut bytes).is_ok() && {
        let mut records = Records::new(&bytes, lsn, chain.segment_size);
        records.next().is_some() || records.end == Some(End::Short)
    }
}

pub(crate) fn append(archive: &Archive, chain: &Chain, span: &Span, folder: &Folder<'_>) -> Result<()> {
    let (bytes, timeline) = (span.piece.read(archive)?, span.piece.timeline);
    let cut = |range: &Range<Lsn>| {
        &bytes[(range.start.0 - span.piece.from.0) as usize..(range.end.0 - span.piece.from.0) as usize]
    };
    replayed::inspect(cut(&(span.piece.from..span.to)), span.piece.from, span.from, chain.segment_size)?;
    for part in chain.by_segment(span.from..span.to) {
        let (name, offset) =
            (format!("pg_wal/{}", chain.segment_file(part.start, part.end)), part.start.0 % chain.segment_size.0);
        let previous = format!("pg_wal/{}", chain.segment_file(part.start, part.start));
        // A repetition must not replace a segment that has more WAL by now.
        let is_there = || {
            let mut found = vec![0; cut(&part).len()];
            folder.read(&name, offset, &mut found).is_ok() && found == cut(&part)
        };
        if (offset == 0 || name != previous) && !is_there() {
            // A segment appears whole, and a new timeline's begins with its parent's WAL. No recycled file is trusted.
            let mut whole = vec![0; offset as usize];
            if offset > 0 {
                folder.read(&previous, 0, &mut whole)?;
            }
            whole.extend_from_slice(cut(&part));
            folder.put_sized(&name, &whole, chain.segment_size.0)?;
        } else {
            folder.write_durably(&name, offset, cut(&part))?;
        }
    }
    // The history file comes last: it makes Postgres leave the parent timeline.
    let history = format!("pg_wal/{:08X}.history", timeline.0);
    match timeline.0 == 1 || pgstead_nofollow::exists(folder.root.join(&history)) {
        true => Ok(()),
        false => folder.put(&history, chain.history_file(timeline).as_bytes()),
    }
}
