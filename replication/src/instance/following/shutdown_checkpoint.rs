//! Finds out whether WAL ends with a shutdown checkpoint. That record has a fixed length, so its start follows from the end of the WAL.
//! The layout is that of `xlogrecord.h`, `xlog_internal.h` and `pg_control.h`.

use pgstead_types::Lsn;
use pgstead_types::majors::ControlFile;
use std::io;

const PAGE_BYTES: u64 = 8192;
const PAGE_HEADER_BYTES: u64 = 24;
const SEGMENT_HEADER_BYTES: u64 = 40;
const RECORD_BYTES: usize = ControlFile::CHECKPOINT_RECORD_BYTES;
const ALIGNED_RECORD_BYTES: usize = RECORD_BYTES.next_multiple_of(8);

/// The start of the shutdown checkpoint that ends at `end`, if there is one. `read` fills a buffer from one page of WAL.
pub(super) fn ending_at(
    end: Lsn,
    segment_bytes: u64,
    read: impl Fn(Lsn, &mut [u8]) -> io::Result<()>,
) -> io::Result<Option<Lsn>> {
    let mut record = [0; ALIGNED_RECORD_BYTES];
    let (mut unread, mut start) = (record.len(), end.0);
    while unread > 0 {
        let Some(page) = start.checked_sub(1).map(|last| last - last % PAGE_BYTES) else { return Ok(None) };
        let header = if page.is_multiple_of(segment_bytes) { SEGMENT_HEADER_BYTES } else { PAGE_HEADER_BYTES };
        let length = start.saturating_sub(page + header).min(unread as u64);
        let rest = unread - length as usize;
        read(Lsn(start - length), &mut record[rest..unread])?;
        (unread, start) = (rest, if rest == 0 { start - length } else { page });
    }
    Ok(is_shutdown_checkpoint(&record, Lsn(start)).then_some(Lsn(start)))
}

fn is_shutdown_checkpoint(record: &[u8; ALIGNED_RECORD_BYTES], start: Lsn) -> bool {
    let (length, info, resource_manager, redo) = (&record[..4], record[16], record[17], &record[26..34]);
    length == (RECORD_BYTES as u32).to_ne_bytes()
        && (resource_manager, info & 0xF0) == (0, 0)
        && redo == start.0.to_ne_bytes()
        && record[20..24] == checksum(record)
}

fn checksum(record: &[u8; ALIGNED_RECORD_BYTES]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(&record[24..RECORD_BYTES]), &record[..20]).to_ne_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: u64 = 2 * PAGE_BYTES;

    fn is_header(at: u64) -> bool {
        at % PAGE_BYTES < PAGE_HEADER_BYTES || at % SEGMENT < SEGMENT_HEADER_BYTES
    }

    /// Writes a checkpoint of the kind `info` at `start`, and searches from `beyond` bytes after its end.
    fn found(start: u64, info: u8, beyond: u64) -> Option<Lsn> {
        let mut record = [7; ALIGNED_RECORD_BYTES];
        record[..4].copy_from_slice(&114u32.to_ne_bytes());
        (record[16], record[17]) = (info, 0);
        record[26..34].copy_from_slice(&start.to_ne_bytes());
        let sum = checksum(&record);
        record[20..24].copy_from_slice(&sum);
        let (mut wal, mut end) = (vec![0xAA; 2 * SEGMENT as usize], 0);
        for (byte, at) in record.into_iter().zip((start..).filter(|at| !is_header(*at))) {
            (wal[at as usize], end) = (byte, at + 1);
        }
        let read = |at: Lsn, into: &mut [u8]| {
            into.copy_from_slice(&wal[at.0 as usize..][..into.len()]);
            Ok(())
        };
        ending_at(Lsn(end + beyond), SEGMENT, read).unwrap()
    }

    #[test]
    fn only_a_final_shutdown_checkpoint_is_found_across_pages_and_segments() {
        for start in (0..SEGMENT + 200).step_by(8).filter(|at| !is_header(*at)) {
            assert_eq!(found(start, 0, 0), Some(Lsn(start)));
            assert_eq!(found(start, 0x10, 0), None, "an online checkpoint");
            assert_eq!(found(start, 0, 64), None, "more WAL follows");
        }
    }
}
