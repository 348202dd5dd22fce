//! Reads WAL as far as a restore needs it: where records end, whether they are intact, and which are commits or restore points.
//!
//! The layouts are those of Postgres' `xlog_internal.h`, `xlogrecord.h` and `xact.h`, with pages of 8 KiB in little-endian order.

use super::parameters::Parameters;
use pgstead_types::backups::Moment;
use pgstead_types::{Bytes, Lsn};

const PAGE: u64 = 8192;
const RECORD_HEADER: usize = 24;
const RECORD_BYTES_MAX: usize = 1 << 30;
/// Flags of a page: it begins with the rest of a record; it begins anew where a crash has lost that rest.
const CONTINUES: u16 = 1;
const OVERWRITES: u16 = 8;
/// Postgres counts from the year 2000.
pub const POSTGRES_EPOCH_US: i64 = 946_684_800_000_000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The end of the record before it.
    pub begin: Lsn,
    pub end: Lsn,
    pub kind: Kind,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A commit, or a step of a two-phase commit; those have no `xid` here.
    Commit {
        at: Moment,
        xid: Option<u32>,
    },
    Point {
        at: Moment,
        name: String,
    },
    /// The files of a database are removed, ahead of the commit.
    DropDatabase {
        xid: u32,
    },
    /// A database is made of its template's files, as they are at that moment.
    CopyDatabase,
    /// A tablespace is created outside of the data directory.
    CreateTablespace,
    /// The leader has started with other settings.
    Parameters(Parameters),
    Other,
}

impl Record {
    pub fn time(&self) -> Option<Moment> {
        match self.kind {
            Kind::Commit { at, .. } | Kind::Point { at, .. } => Some(at),
            Kind::DropDatabase { .. }
            | Kind::CopyDatabase
            | Kind::CreateTablespace
            | Kind::Parameters(_)
            | Kind::Other => None,
        }
    }
}

/// Why there is no next record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// The bytes end before it does.
    Short,
    Invalid,
}

pub struct Records<'a> {
    bytes: &'a [u8],
    from: u64,
    at: u64,
    segment: u64,
    /// The record that is being read, without page headers.
    record: Vec<u8>,
    pub end: Option<End>,
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Result<[u8; N], End> {
    bytes.get(at..).and_then(<[u8]>::first_chunk).copied().ok_or(End::Invalid)
}

impl<'a> Records<'a> {
    /// `from` is the end of a record or the beginning of a segment.
    pub fn new(bytes: &'a [u8], from: Lsn, segment_size: Bytes) -> Self {
        Self { bytes, from: from.0, at: from.0, segment: segment_size.0, record: Vec::new(), end: None }
    }

    /// The bytes of the last record. Empty for the rest of one that began before `from`.
    pub fn last_bytes(&self) -> &[u8] {
        &self.record
    }

    fn take(&mut self, count: u64) -> Result<&'a [u8], End> {
        let begin = (self.at - self.from) as usize;
        self.at += count;
        self.bytes.get(begin..begin + count as usize).ok_or(End::Short)
    }

    /// The page's flags, and how much of an earlier record is still to come.
    fn page_header(&mut self) -> Result<(u16, usize), End> {
        let page = self.at;
        let header = self.take(if page.is_multiple_of(self.segment) { 40 } else { 24 })?;
        if u64::from_le_bytes(field(header, 8)?) != page {
            return Err(End::Invalid);
        }
        Ok((u16::from_le_bytes(field(header, 2)?), u32::from_le_bytes(field(header, 16)?) as usize))
    }

    /// Reads on until the record has `length` bytes. False for a record that Postgres never finished.
    fn fill(&mut self, length: usize) -> Result<bool, End> {
        while self.record.len() < length {
            let (page, lacking) = (self.at, length - self.record.len());
            if page.is_multiple_of(PAGE) {
                let (flags, rest) = self.page_header()?;
                if flags & OVERWRITES != 0 {
                    self.at = page;
                    return Ok(false);
                }
                if flags & CONTINUES == 0 || rest != lacking {
                    return Err(End::Invalid);
                }
            }
            let part = self.take((lacking as u64).min(PAGE - self.at % PAGE))?;
            self.record.extend_from_slice(part);
        }
        Ok(true)
    }

    fn align(&mut self, to: u64) -> Result<(), End> {
        self.take(self.at.next_multiple_of(to) - self.at).map(drop)
    }

    fn read(&mut self) -> Result<Kind, End> {
        self.record.clear();
        let is_first = self.at == self.from;
        if self.at.is_multiple_of(PAGE)
            && let (flags, rest) = self.page_header()?
            && flags & CONTINUES != 0
        {
            if !is_first {
                return Err(End::Invalid);
            }
            self.fill(rest)?;
            self.record.clear();
            return self.align(8).map(|()| Kind::Other);
        }
        // Records begin at multiples of 8, so the length is never split between pages.
        self.fill(4)?;
        let length = u32::from_le_bytes(field(&self.record, 0)?) as usize;
        if !(RECORD_HEADER..=RECORD_BYTES_MAX).contains(&length) {
            return Err(End::Invalid);
        }
        if !self.fill(length)? {
            return self.read();
        }
        self.align(8)?;
        let (header, body) = self.record.split_at(RECORD_HEADER);
        if crc32c::crc32c_append(crc32c::crc32c(body), &header[..20]) != u32::from_le_bytes(field(header, 20)?) {
            return Err(End::Invalid);
        }
        let time = |at| Ok(Moment(i64::from_le_bytes(field(main_data(body)?, at)?).saturating_add(POSTGRES_EPOCH_US)));
        // The resource manager (0 is XLOG, 1 is Transaction, 4 is Database, 5 is Tablespace), and its kind of record.
        Ok(match (header[17], header[16] & 0xf0) {
            (0, 0x40) => self.align(self.segment).map(|()| Kind::Other)?, // SWITCH
            (0, 0x60) => Parameters::from_record(main_data(body)?).map_or(Kind::Other, Kind::Parameters),
            (0, 0x70) => {
                let name: [u8; 64] = field(main_data(body)?, 8)?;
                let name = name.split(|byte| *byte == 0).next().unwrap_or_default();
                Kind::Point { at: time(0)?, name: String::from_utf8_lossy(name).into_owned() }
            }
            (4, 0x00) => Kind::CopyDatabase,
            (4, 0x20) => Kind::DropDatabase { xid: u32::from_le_bytes(field(header, 4)?) },
            // The path follows the tablespace's id. It is empty for one inside the data directory.
            (5, 0x00) if main_data(body)?.get(4) != Some(&0) => Kind::CreateTablespace,
            (1, info) => match info & 0x70 {
                0x00 => Kind::Commit { at: time(0)?, xid: Some(u32::from_le_bytes(field(header, 4)?)) },
                0x10 => Kind::Commit { at: time(16)?, xid: None }, // PREPARE
                0x30 | 0x40 => Kind::Commit { at: time(0)?, xid: None }, // COMMIT PREPARED, ROLLBACK PREPARED
                _ => Kind::Other,
            },
            _ => Kind::Other,
        })
    }
}

/// Of a record without blocks. A replication origin and a top-level transaction may stand before its length.
fn main_data(mut body: &[u8]) -> Result<&[u8], End> {
    loop {
        match body {
            [255, _, data @ ..] | [254, _, _, _, _, data @ ..] => return Ok(data),
            [253, _, _, rest @ ..] | [252, _, _, _, _, rest @ ..] => body = rest,
            _ => return Err(End::Invalid),
        }
    }
}

impl Iterator for Records<'_> {
    type Item = Record;

    fn next(&mut self) -> Option<Record> {
        let begin = Lsn(self.at);
        let read = self.end.map_or_else(|| self.read(), Err);
        self.end = read.as_ref().err().copied();
        Some(Record { begin, end: Lsn(self.at), kind: read.ok()? })
    }
}
