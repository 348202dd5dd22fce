//! Removes the first segment of a new timeline if the WAL receiver ended before it had written up to the fork
//! (`docs/decisions/0143-an-unfinished-first-segment-is-removed.md`).
//!
//! Recovery reads each segment from the newest timeline that has a file for it, also the part before the fork. An unfinished file so hides
//! the WAL of the parent timeline. A standby that needs this WAL to become consistent would wait forever, since it starts without an upstream.

use super::timelines::{self, segment_name};
use pgstead_nofollow as fs;
use pgstead_types::{Lsn, Timeline};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// `XLOG_BLCKSZ`. The segments of a Postgres that was built with another size are left alone.
const PAGE_BYTES: u64 = 8192;
/// The offset of `xlp_pageaddr`, the LSN of the page, in each page header.
const PAGE_ADDRESS_AT: u64 = 8;
/// The offset of `xlp_xlog_blcksz` in the header of a segment's first page.
const PAGE_BYTES_AT: u64 = 36;
/// The size of the header of every other page.
const PAGE_HEADER_BYTES: u64 = 24;

/// Returns the name of the removed segment. `replayed` is the newest timeline in the control file. Postgres must be stopped.
pub(crate) fn remove(pg_wal: &Path, replayed: Timeline, segment_bytes: u64) -> io::Result<Option<String>> {
    let Some(newest) = timelines::with_segments(pg_wal)?.pop_last().filter(|newest| *newest > replayed) else {
        return Ok(None);
    };
    let fork = timelines::read_fork(pg_wal, newest)?;
    let Some(fork) = fork.filter(|fork| !fork.burned && fork.at.0 % segment_bytes > 0) else { return Ok(None) };
    let [name, parent] = [newest, fork.parent].map(|of| segment_name(of, fork.at.0 / segment_bytes, segment_bytes));
    let (path, parent) = (pg_wal.join(&name), pg_wal.join(parent));
    if !fs::exists(&path) || !fs::exists(&parent) {
        return Ok(None);
    }
    let [first, parent] = [fs::open(&path)?, fs::open(&parent)?].map(|file| Segment { file, bytes: segment_bytes });
    let parent_reaches_fork =
        parent.u32_at(PAGE_BYTES_AT)?.map(u64::from) == Some(PAGE_BYTES) && parent.has_page_of(Lsn(fork.at.0 - 1))?;
    if !parent_reaches_fork || first.has_record_at(fork.at)? {
        return Ok(None);
    }
    fs::remove_file(&path)?;
    fs::open_dir(pg_wal)?.sync_all()?;
    Ok(Some(name))
}

struct Segment {
    file: fs::File,
    bytes: u64,
}

impl Segment {
    /// `None` beyond the end of the file.
    fn read<const N: usize>(&self, offset: u64) -> io::Result<Option<[u8; N]>> {
        let mut bytes = [0; N];
        match self.file.read_exact_at(&mut bytes, offset) {
            Ok(()) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn u32_at(&self, offset: u64) -> io::Result<Option<u32>> {
        Ok(self.read(offset)?.map(u32::from_ne_bytes))
    }

    /// A page that was never written has zeros, or in a recycled segment an older address.
    fn has_page_of(&self, lsn: Lsn) -> io::Result<bool> {
        let page = lsn.0 - lsn.0 % PAGE_BYTES;
        Ok(self.read(page % self.bytes + PAGE_ADDRESS_AT)?.map(u64::from_ne_bytes) == Some(page))
    }

    /// A record begins with its length. It need not be complete to count here.
    fn has_record_at(&self, lsn: Lsn) -> io::Result<bool> {
        let start = if lsn.0.is_multiple_of(PAGE_BYTES) { lsn.0 + PAGE_HEADER_BYTES } else { lsn.0 };
        Ok(self.has_page_of(lsn)? && self.u32_at(start % self.bytes)?.is_some_and(|length| length > 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u64 = 1 << 20;
    const START: u64 = 5 * BYTES;

    /// The segment that begins at `start`, with WAL up to the offset `end`.
    fn segment(start: u64, end: u64) -> Vec<u8> {
        let mut bytes = vec![1; end as usize];
        bytes.resize(BYTES as usize, 0);
        for page in (0..end).step_by(PAGE_BYTES as usize) {
            bytes[(page + PAGE_ADDRESS_AT) as usize..][..8].copy_from_slice(&(start + page).to_ne_bytes());
        }
        bytes[PAGE_BYTES_AT as usize..][..4].copy_from_slice(&8192u32.to_ne_bytes());
        bytes
    }

    /// Timeline 4 leaves timeline 3 at the offset `fork`.
    fn is_removed(fork: u64, parent: &[u8], first: &[u8], replayed: u32) -> bool {
        let pg_wal = tempfile::tempdir().unwrap();
        let path = |timeline| pg_wal.path().join(segment_name(Timeline(timeline), 5, BYTES));
        std::fs::write(pg_wal.path().join("00000004.history"), format!("3\t{}\tx\n", Lsn(START + fork))).unwrap();
        std::fs::write(path(3), parent).unwrap();
        std::fs::write(path(4), first).unwrap();
        let removed = remove(pg_wal.path(), Timeline(replayed), BYTES).unwrap().is_some();
        assert!(path(3).exists() && path(4).exists() != removed);
        removed
    }

    #[test]
    fn a_first_segment_is_removed_only_if_it_has_no_wal_of_its_timeline() {
        for fork in [3 * PAGE_BYTES + 5000, 3 * PAGE_BYTES] {
            let parent = segment(START, fork);
            let (recycled, empty) = (segment(START - BYTES, BYTES), Vec::new());
            for first in [segment(START, 0), segment(START, fork - 904), parent.clone(), recycled, empty] {
                assert!(is_removed(fork, &parent, &first, 3));
            }
            assert!(!is_removed(fork, &parent, &segment(START, fork + 32), 3));
        }
    }

    #[test]
    fn a_first_segment_stays_if_replay_has_reached_it_or_its_parent_cannot_stand_in() {
        let fork = 3 * PAGE_BYTES + 5000;
        assert!(!is_removed(fork, &segment(START, fork), &segment(START, 0), 4));
        assert!(!is_removed(fork, &segment(START, PAGE_BYTES), &segment(START, fork), 3));
    }
}
