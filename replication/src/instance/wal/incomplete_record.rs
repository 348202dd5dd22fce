//! Deals with a standby whose WAL ends inside a record (`docs/decisions/0141-an-incomplete-record-at-the-end-of-the-wal.md`).

use super::segment_file::{
    FIRST_HEADER_BYTES, FLAGS_AT, PAGE_ADDRESS_AT, PAGE_BYTES, REMAINING_AT, SegmentOnDisk, past_header,
};
use super::timelines::segment_name;
use crate::atomic_files::{self, Survives};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::{Instance, InstanceError};
use pgstead_types::{Lsn, Position};
use std::io;
use std::path::{Path, PathBuf};

/// The offset of `xlp_tli` in a page header.
const TIMELINE_AT: usize = 4;
/// `XLP_LONG_HEADER`, and in particular not `XLP_FIRST_IS_CONTRECORD`.
const FIRST_PAGE_FLAGS: u16 = 2;

impl Instance {
    /// Makes recovery go back to the start of a record that a segment's end has cut, so that it streams from there. Otherwise it asks its
    /// next upstream for the rest of that record. The standby must have no WAL receiver.
    pub(crate) async fn give_up_cut_record(&self) -> Result<(), InstanceError> {
        let Some(end) = self.position().await? else { return Ok(()) };
        let (config, segment_bytes) = (self.config(), self.segment_bytes().await?);
        on_disk("end an incomplete record in", &config.pg_wal(), move || {
            let Some((path, header)) = missing_header(&config.pg_wal(), end, segment_bytes)? else { return Ok(()) };
            tracing::info!(%end, "the WAL stops at the end of a segment; an empty one follows it now");
            let mut bytes = header.to_vec();
            bytes.resize(segment_bytes as usize, 0);
            atomic_files::replace(&path, &bytes, config.owner(), Survives::PowerLoss)
        })
        .await
    }

    /// Whether the WAL from `replayed` to `end` is only the beginning of one record. All of that WAL must be on disk.
    pub async fn ends_inside_record(&self, replayed: Lsn, end: Position) -> Result<bool, InstanceError> {
        let (pg_wal, segment_bytes) = (self.config().pg_wal(), self.segment_bytes().await?);
        let path = pg_wal.join(segment_name(end.timeline, replayed.0 / segment_bytes, segment_bytes));
        on_disk("read", &path.clone(), move || {
            let Some(file) = SegmentOnDisk::open(&path, segment_bytes)? else { return Ok(false) };
            Ok(file.has_usual_pages()?
                && end_of_record(replayed, file.record_bytes_at(replayed)?, segment_bytes) > end.lsn)
        })
        .await
    }
}

/// Where a record of `bytes` ends that follows the one which ends at `after`. Each page has a header that its length does not count.
fn end_of_record(after: Lsn, bytes: u64, segment_bytes: u64) -> Lsn {
    let (mut at, mut left) = (after, bytes);
    while left > 0 {
        at = past_header(at, segment_bytes);
        let taken = left.min(PAGE_BYTES - at.0 % PAGE_BYTES);
        (at, left) = (Lsn(at.0 + taken), left - taken);
    }
    at
}

/// If the WAL fills its last segment, the path of the next one, and a first page header for it that continues no record.
/// `end` is the end of the WAL, or of its last complete record.
fn missing_header(
    pg_wal: &Path,
    end: Position,
    segment_bytes: u64,
) -> io::Result<Option<(PathBuf, [u8; FIRST_HEADER_BYTES as usize])>> {
    let path = |number| pg_wal.join(segment_name(end.timeline, number, segment_bytes));
    let mut number = end.lsn.0.saturating_sub(1) / segment_bytes;
    let mut full = None;
    while let Some(file) = SegmentOnDisk::open(&path(number), segment_bytes)? {
        if !file.has_page_of(Lsn(number * segment_bytes))? {
            break;
        }
        number += 1;
        if !file.has_usual_pages()? || !file.has_page_of(Lsn(number * segment_bytes - 1))? {
            return Ok(None);
        }
        full = Some(file);
    }
    let Some(full) = full else { return Ok(None) };
    let timeline = full.read::<4>(segment_bytes - PAGE_BYTES + TIMELINE_AT as u64)?;
    let Some((mut header, timeline)) = full.read::<{ FIRST_HEADER_BYTES as usize }>(0)?.zip(timeline) else {
        return Ok(None);
    };
    header[FLAGS_AT..][..2].copy_from_slice(&FIRST_PAGE_FLAGS.to_ne_bytes());
    header[TIMELINE_AT..][..4].copy_from_slice(&timeline);
    header[PAGE_ADDRESS_AT as usize..][..8].copy_from_slice(&(number * segment_bytes).to_ne_bytes());
    header[REMAINING_AT..][..4].fill(0);
    Ok(Some((path(number), header)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_longer_by_the_header_of_each_page_that_it_enters() {
        let end = |after, bytes| end_of_record(Lsn(after), bytes, 2 * PAGE_BYTES).0;
        assert_eq!(end(8000, 0), 8000);
        assert_eq!(end(8000, 192), 8192);
        assert_eq!(end(8000, 193), 8192 + 24 + 1);
        assert_eq!(end(8192, 8168 + 1), 16384 + 40 + 1);
    }
}
