//! Takes the exclusive locks out of some WAL. A hot standby that replays it can then read a table until its drop commits.
//!
//! That is safe only if no backend runs a query while the startup process replays.
//! Each `XLOG_STANDBY_LOCK` record becomes an `XLOG_NOOP` of the same length.

use crate::wal::layout::{LOCK, STANDBY, XLOG};
use crate::wal::records::Records;
use pgstead_types::{Bytes, Lsn};

const PAGE: u64 = 8192;
const NOOP: u8 = 0x20;

/// `bytes` begin at `from`, which is the end of a record or the beginning of a segment.
pub fn remove_locks(bytes: &mut [u8], from: Lsn, segment_size: Bytes) {
    let (mut records, mut changes) = (Records::new(bytes, from, segment_size), Vec::new());
    while let Some(record) = records.next() {
        let Some((old, body)) = records.last_bytes().split_first_chunk::<24>() else { continue };
        if (old[17], old[16] & 0xf0) != (STANDBY, LOCK) {
            continue;
        }
        let mut new = *old;
        (new[16], new[17]) = (NOOP, XLOG);
        let checksum = crc32c::crc32c_append(crc32c::crc32c(body), &new[..20]);
        new[20..].copy_from_slice(&checksum.to_le_bytes());
        let places = header_places(record.begin, segment_size).map(|at| (at - from.0) as usize);
        // A record that a crash has left unfinished may lie before this one. Its lock then stays.
        if places.iter().zip(old).all(|(place, byte)| bytes.get(*place) == Some(byte)) {
            changes.extend(places.into_iter().zip(new));
        }
    }
    for (place, byte) in changes {
        bytes[place] = byte;
    }
}

/// The position of each byte of a record's header. The header of a page may lie among them.
fn header_places(begin: Lsn, segment_size: Bytes) -> [u64; 24] {
    let mut at = begin.0;
    [0; 24].map(|_| {
        if at.is_multiple_of(PAGE) {
            at += if at.is_multiple_of(segment_size.0) { 40 } else { 24 };
        }
        at += 1;
        at - 1
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: Bytes = Bytes(1 << 20);

    /// One lock record of 42 bytes at `begin`, with the header of the page that it may enter.
    fn lock_at(begin: u64) -> Vec<u8> {
        let mut record =
            [&42_u32.to_le_bytes()[..], &[0; 12], &[LOCK, STANDBY], &[0; 6], &[255, 16], &[7; 16]].concat();
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&record[24..]), &record[..20]);
        record[20..24].copy_from_slice(&checksum.to_le_bytes());
        record.resize(48, 0);
        let (page, before) = (begin.next_multiple_of(PAGE), (begin.next_multiple_of(PAGE) - begin) as usize);
        let mut header =
            [&[0, 0, u8::from(before > 0), 0, 0, 0, 0, 0][..], &page.to_le_bytes(), &[42 - before as u8]].concat();
        header.resize(if page.is_multiple_of(SEGMENT.0) { 40 } else { 24 }, 0);
        [&record[..before], &header[..], &record[before..]].concat()
    }

    #[test]
    fn a_lock_becomes_a_valid_noop_wherever_a_page_divides_it() {
        for begin in [PAGE, SEGMENT.0].into_iter().flat_map(|page| [0, 8, 16, 24, 40].map(|before| page - before)) {
            let mut bytes = lock_at(begin);
            remove_locks(&mut bytes, Lsn(begin), SEGMENT);
            let mut records = Records::new(&bytes, Lsn(begin), SEGMENT);
            assert!(records.next().is_some(), "the record at {begin} is invalid");
            assert_eq!(records.last_bytes()[16..18], [NOOP, XLOG], "at {begin}");
        }
    }
}
