//! Tests of the record reader on segments with whole, unfinished, damaged and recycled records.

use super::*;

const SEGMENT_BYTES: u64 = 1 << 20;
const BEGIN: Lsn = Lsn(2 * SEGMENT_BYTES);

/// One segment with records of these lengths, and the end of each record.
fn segment(lengths: &[usize]) -> (Vec<u8>, Vec<Lsn>) {
    segment_at(BEGIN, lengths)
}

fn segment_at(begin: Lsn, lengths: &[usize]) -> (Vec<u8>, Vec<Lsn>) {
    let (mut bytes, mut ends) = (Vec::new(), Vec::new());
    let mut previous = begin.0 - 100;
    for length in lengths {
        let mut record: Vec<u8> = (0..*length).map(|index| (index % 251) as u8 + 1).collect();
        record[..4].copy_from_slice(&(*length as u32).to_ne_bytes());
        record[8..16].copy_from_slice(&previous.to_ne_bytes());
        previous = past_header(Lsn(begin.0 + bytes.len() as u64), SEGMENT_BYTES).0;
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&record[24..]), &record[..20]);
        record[20..24].copy_from_slice(&checksum.to_ne_bytes());
        for (index, byte) in record.iter().enumerate() {
            if bytes.len().is_multiple_of(8192) {
                let mut header = vec![0; if bytes.is_empty() { 40 } else { 24 }];
                header[..2].copy_from_slice(&0xD110_u16.to_ne_bytes());
                header[2..4].copy_from_slice(&u16::from(index > 0).to_ne_bytes());
                header[8..16].copy_from_slice(&(begin.0 + bytes.len() as u64).to_ne_bytes());
                header[16..20].copy_from_slice(&(if index > 0 { (length - index) as u32 } else { 0 }).to_ne_bytes());
                bytes.extend(header);
            }
            bytes.push(*byte);
        }
        bytes.resize(bytes.len().next_multiple_of(8), 0);
        ends.push(Lsn(begin.0 + bytes.len() as u64));
    }
    bytes[36..40].copy_from_slice(&8192_u32.to_ne_bytes());
    bytes.resize(SEGMENT_BYTES as usize, 0);
    (bytes, ends)
}

/// The end of the last intact record, and how far the pages after it are readable.
fn read(bytes: &[u8]) -> (Lsn, Lsn) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join(segment_name(Timeline(1), 2, SEGMENT_BYTES)), bytes).unwrap();
    let mut reader = RecordReader::open(directory.path(), Timeline(1), BEGIN, SEGMENT_BYTES).unwrap().unwrap();
    let mut at = BEGIN;
    loop {
        match reader.next(at).unwrap() {
            Next::Record { end } => at = end,
            Next::End { readable } => return (at, readable),
        }
    }
}

#[test]
fn intact_records_are_read_wherever_a_page_cuts_them() {
    for first in (8100..8160).step_by(4) {
        let (bytes, ends) = segment(&[first, 50, 30_000, 24]);
        assert_eq!(read(&bytes), (ends[3], ends[3]), "{first}");
    }
}

#[test]
fn the_pages_of_an_unfinished_record_are_readable() {
    let (mut bytes, ends) = segment(&[100, 30_000]);
    for pages in [3, 2, 1] {
        bytes[pages * 8192..].fill(0);
        assert_eq!(read(&bytes), (ends[0], Lsn(BEGIN.0 + pages as u64 * 8192)));
    }
}

#[test]
fn no_flipped_bit_in_a_record_makes_the_end_of_that_record_readable() {
    let (bytes, ends) = segment(&[100, 60, 20_000]);
    for bit in 0..60 * 8 {
        let mut damaged = bytes.clone();
        damaged[(ends[0].0 - BEGIN.0) as usize + bit / 8] ^= 1 << (bit % 8);
        assert_eq!(read(&damaged), (ends[0], ends[0]), "bit {bit}");
    }
}

#[test]
fn the_rest_of_a_recycled_page_is_neither_a_record_nor_the_beginning_of_one() {
    let (new, ends) = segment(&[100, 60]);
    let received = (ends[1].0 - BEGIN.0) as usize;
    for next in [80, 30_000] {
        let (mut bytes, _) = segment_at(Lsn(BEGIN.0 - SEGMENT_BYTES), &[100, 60, next]);
        bytes[..received].copy_from_slice(&new[..received]);
        assert_eq!(read(&bytes), (ends[1], ends[1]), "{next}");
    }
}
