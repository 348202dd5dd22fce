//! Reads page headers and record lengths from one WAL segment on disk, in this machine's byte order.

use pgstead_nofollow as fs;
use pgstead_types::Lsn;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// `XLOG_BLCKSZ`. The segments of a Postgres that was built with another size are left alone.
pub(super) const PAGE_BYTES: u64 = 8192;
/// The offsets of `xlp_info` and `xlp_rem_len` in each page header.
pub(super) const FLAGS_AT: usize = 2;
pub(super) const REMAINING_AT: usize = 16;
/// The offset of `xlp_pageaddr`, the LSN of the page, in each page header.
pub(super) const PAGE_ADDRESS_AT: u64 = 8;
/// The offset of `xlp_xlog_blcksz` in the header of a segment's first page.
pub(super) const PAGE_BYTES_AT: u64 = 36;
pub(super) const FIRST_HEADER_BYTES: u64 = 40;
const OTHER_HEADER_BYTES: u64 = 24;

/// `lsn` itself, or the first byte after the header if a page begins there.
pub(super) fn past_header(lsn: Lsn, segment_bytes: u64) -> Lsn {
    match (lsn.0 % segment_bytes, lsn.0 % PAGE_BYTES) {
        (0, _) => Lsn(lsn.0 + FIRST_HEADER_BYTES),
        (_, 0) => Lsn(lsn.0 + OTHER_HEADER_BYTES),
        _ => lsn,
    }
}

pub(super) struct SegmentOnDisk {
    file: fs::File,
    bytes: u64,
}

impl SegmentOnDisk {
    /// `None` if there is no such file.
    pub(super) fn open(path: &Path, bytes: u64) -> io::Result<Option<Self>> {
        match fs::open(path) {
            Ok(file) => Ok(Some(Self { file, bytes })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// `None` beyond the end of the file.
    pub(super) fn read<const N: usize>(&self, offset: u64) -> io::Result<Option<[u8; N]>> {
        let mut bytes = [0; N];
        match self.file.read_exact_at(&mut bytes, offset) {
            Ok(()) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn u32_at(&self, offset: u64) -> io::Result<Option<u64>> {
        Ok(self.read(offset)?.map(|bytes| u32::from_ne_bytes(bytes).into()))
    }

    pub(super) fn has_usual_pages(&self) -> io::Result<bool> {
        Ok(self.u32_at(PAGE_BYTES_AT)? == Some(PAGE_BYTES))
    }

    /// A page that was never written has zeros, or in a recycled segment an older address.
    pub(super) fn has_page_of(&self, lsn: Lsn) -> io::Result<bool> {
        let page = lsn.0 - lsn.0 % PAGE_BYTES;
        Ok(self.read(page % self.bytes + PAGE_ADDRESS_AT)?.map(u64::from_ne_bytes) == Some(page))
    }

    /// The length of the record that follows the one which ends at `lsn`. It need not be complete. Zero if none was written.
    pub(super) fn record_bytes_at(&self, lsn: Lsn) -> io::Result<u64> {
        if !self.has_page_of(lsn)? {
            return Ok(0);
        }
        Ok(self.u32_at(past_header(lsn, self.bytes).0 % self.bytes)?.unwrap_or(0))
    }
}
