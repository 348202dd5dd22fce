//! Removes the first segment of a new timeline if the WAL receiver ended before it had written up to the fork
//! (`docs/decisions/0143-an-unfinished-first-segment-is-removed.md`).
//!
//! Recovery reads each segment from the newest timeline that has a file for it, also the part before the fork. An unfinished file so hides
//! the WAL of the parent timeline. A standby that needs this WAL to become consistent would wait forever, since it starts without an upstream.

use super::segment_file::SegmentOnDisk;
use super::timelines::{self, segment_name};
use pgstead_nofollow as fs;
use pgstead_types::{Lsn, Timeline};
use std::io;
use std::path::Path;

/// Returns the name of the removed segment. `replayed` is the newest timeline in the control file. Postgres must be stopped.
pub(crate) fn remove(pg_wal: &Path, replayed: Timeline, segment_bytes: u64) -> io::Result<Option<String>> {
    let Some(newest) = timelines::with_segments(pg_wal)?.pop_last().filter(|newest| *newest > replayed) else {
        return Ok(None);
    };
    let fork = timelines::read_fork(pg_wal, newest)?;
    let Some(fork) = fork.filter(|fork| !fork.burned && fork.at.0 % segment_bytes > 0) else { return Ok(None) };
    let [name, parent] = [newest, fork.parent].map(|of| segment_name(of, fork.at.0 / segment_bytes, segment_bytes));
    let path = pg_wal.join(&name);
    let open = |path: &Path| SegmentOnDisk::open(path, segment_bytes);
    let Some((first, parent)) = open(&path)?.zip(open(&pg_wal.join(parent))?) else { return Ok(None) };
    let parent_reaches_fork = parent.has_usual_pages()? && parent.has_page_of(Lsn(fork.at.0 - 1))?;
    if !parent_reaches_fork || first.record_bytes_at(fork.at)? > 0 {
        return Ok(None);
    }
    fs::remove_file(&path)?;
    fs::open_dir(pg_wal)?.sync_all()?;
    Ok(Some(name))
}

#[cfg(test)]
mod tests {
    use super::super::segment_file::{PAGE_ADDRESS_AT, PAGE_BYTES, PAGE_BYTES_AT};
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
