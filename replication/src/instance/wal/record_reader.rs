//! Reads WAL records from `pg_wal`, only to tell an intact record from an unfinished or a damaged one.
//! The layouts are those of `xlog_internal.h` and `xlogrecord.h`, in this machine's byte order.

use super::segment_file::{FLAGS_AT, PAGE_ADDRESS_AT, PAGE_BYTES, REMAINING_AT, SegmentOnDisk, past_header};
use super::timelines::{self, segment_name};
use pgstead_types::{Lsn, Timeline};
use std::io;
use std::path::Path;

const RECORD_HEADER_BYTES: usize = 24;
const RECORD_BYTES_MAX: u64 = 1 << 30;
/// The offsets of `xl_prev`, `xl_info`, `xl_rmid` and `xl_crc` in a record's header.
const PREVIOUS_AT: usize = 8;
const INFO_AT: usize = 16;
const MANAGER_AT: usize = 17;
const CHECKSUM_AT: usize = 20;
/// `RM_XLOG_ID` and `XLOG_SWITCH`. The rest of that record's segment is unused.
const SWITCH: (u8, u8) = (0, 0x40);
/// `XLP_FIRST_IS_CONTRECORD`.
const CONTINUES: u16 = 1;
/// `XLP_FIRST_IS_OVERWRITE_CONTRECORD`: a crash has lost the rest of the record, and the next one begins here.
const OVERWRITES: u16 = 8;

type Page = [u8; PAGE_BYTES as usize];

/// What follows a position at which a record has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Next {
    Record {
        end: Lsn,
    },
    /// No intact record follows. The pages up to `readable` hold the beginning of one, so no commit ends in them.
    End {
        readable: Lsn,
    },
}

pub(super) struct RecordReader<'a> {
    pg_wal: &'a Path,
    /// The timelines whose segments may be read, newest first, as Postgres tries them.
    timelines: Vec<Timeline>,
    segment_bytes: u64,
    segment: Option<(u64, SegmentOnDisk)>,
    page: Option<(u64, Box<Page>)>,
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    std::array::from_fn(|index| bytes[at + index])
}

impl<'a> RecordReader<'a> {
    /// Reads the WAL of `newest` and its ancestors. `None` unless the segment of `known` is there and has pages of the usual size.
    pub(super) fn open(pg_wal: &'a Path, newest: Timeline, known: Lsn, segment_bytes: u64) -> io::Result<Option<Self>> {
        let timelines = timelines::with_segments(pg_wal)?.into_iter().rev().filter(|it| *it <= newest).collect();
        let mut reader = Self { pg_wal, timelines, segment_bytes, segment: None, page: None };
        let is_usual = reader.segment(known.0 / segment_bytes)?.map(SegmentOnDisk::has_usual_pages).transpose()?;
        Ok((is_usual == Some(true)).then_some(reader))
    }

    fn segment(&mut self, number: u64) -> io::Result<Option<&SegmentOnDisk>> {
        if self.segment.as_ref().is_none_or(|(open, _)| *open != number) {
            let (pg_wal, bytes) = (self.pg_wal, self.segment_bytes);
            let open =
                |timeline: &Timeline| SegmentOnDisk::open(&pg_wal.join(segment_name(*timeline, number, bytes)), bytes);
            self.segment =
                self.timelines.iter().find_map(|it| open(it).transpose()).transpose()?.map(|file| (number, file));
        }
        Ok(self.segment.as_ref().map(|(_, file)| file))
    }

    /// The page of `lsn`, if it has been written.
    fn page(&mut self, lsn: Lsn) -> io::Result<Option<&Page>> {
        let (address, segment_bytes) = (lsn.0 - lsn.0 % PAGE_BYTES, self.segment_bytes);
        if self.page.as_ref().is_none_or(|(read, _)| *read != address) {
            let Some(file) = self.segment(address / segment_bytes)? else { return Ok(None) };
            let (magic, page): (Option<[u8; 2]>, Option<Page>) = (file.read(0)?, file.read(address % segment_bytes)?);
            let is_written = |page: &Page| {
                u64::from_ne_bytes(field(page, PAGE_ADDRESS_AT as usize)) == address && Some(field(page, 0)) == magic
            };
            self.page = page.filter(is_written).map(|page| (address, Box::new(page)));
        }
        Ok(self.page.as_ref().map(|(_, page)| &**page))
    }

    /// `after` is the end of a record. A WAL receiver writes only what it gets, so the rest of a page may hold records of a recycled
    /// segment. Their checksums are right, but they point back by more than a segment, to a record that does not end here.
    pub(super) fn next(&mut self, after: Lsn) -> io::Result<Next> {
        let mut header = Vec::new();
        let next = self.read(after, &mut header)?;
        // No commit fits in the few bytes before this field.
        let Some(previous) = (header.len() >= INFO_AT).then(|| Lsn(u64::from_ne_bytes(field(&header, PREVIOUS_AT))))
        else {
            return Ok(next);
        };
        let follows = previous < after
            && (after.0 - previous.0 < self.segment_bytes || self.at(previous)? == Next::Record { end: after });
        Ok(if follows { next } else { Next::End { readable: after } })
    }

    /// Reads the record that is known to begin at `start`.
    pub(super) fn at(&mut self, start: Lsn) -> io::Result<Next> {
        self.read(start, &mut Vec::new())
    }

    /// Fills `header` with as much of the record's header as is there.
    fn read(&mut self, after: Lsn, header: &mut Vec<u8>) -> io::Result<Next> {
        let segment_bytes = self.segment_bytes;
        let (mut at, mut readable) = (past_header(after, segment_bytes), after);
        let Some(page) = self.page(at)? else { return Ok(Next::End { readable }) };
        // Records begin at multiples of 8, so the length is never split between pages.
        let offset = (at.0 % PAGE_BYTES) as usize;
        let mut left = if offset.is_multiple_of(8) { u32::from_ne_bytes(field(page, offset)).into() } else { 0 };
        if !(RECORD_HEADER_BYTES as u64..=RECORD_BYTES_MAX).contains(&left) {
            return Ok(Next::End { readable });
        }
        let mut checksum = 0;
        loop {
            let Some(page) = self.page(at)? else { return Ok(Next::End { readable }) };
            let taken = left.min(PAGE_BYTES - at.0 % PAGE_BYTES);
            let part = &page[(at.0 % PAGE_BYTES) as usize..][..taken as usize];
            let (of_header, of_body) = part.split_at(part.len().min(RECORD_HEADER_BYTES - header.len()));
            header.extend_from_slice(of_header);
            checksum = crc32c::crc32c_append(checksum, of_body);
            (at, left) = (Lsn(at.0 + taken), left - taken);
            if left == 0 {
                break;
            }
            let Some(page) = self.page(at)? else { return Ok(Next::End { readable: at }) };
            let flags = u16::from_ne_bytes(field(page, FLAGS_AT));
            if flags & OVERWRITES != 0 {
                return Ok(Next::Record { end: at });
            }
            if flags & CONTINUES == 0 || u64::from(u32::from_ne_bytes(field(page, REMAINING_AT))) != left {
                // Unless an earlier page has confirmed the length, it may be damaged and hide whole records. An empty segment is
                // pgstead's own end of an unfinished record.
                let is_confirmed = readable > after || at.0.is_multiple_of(segment_bytes);
                return Ok(Next::End { readable: if is_confirmed { at } else { after } });
            }
            (readable, at) = (at, past_header(at, segment_bytes));
        }
        if crc32c::crc32c_append(checksum, &header[..CHECKSUM_AT]).to_ne_bytes() != field(header, CHECKSUM_AT) {
            return Ok(Next::End { readable });
        }
        let unit = if (header[MANAGER_AT], header[INFO_AT] & 0xF0) == SWITCH { segment_bytes } else { 8 };
        Ok(Next::Record { end: Lsn(at.0.next_multiple_of(unit)) })
    }
}

#[cfg(test)]
mod tests;
