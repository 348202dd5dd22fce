//! The parts of a WAL record: its header, its blocks and its main data.
//!
//! The layouts are those of Postgres' `xlogrecord.h`, `rmgrlist.h` and `xact.h`, from version 15 to 18.

use pgstead_types::majors;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Resource managers.
pub const XLOG: u8 = 0;
pub const TRANSACTION: u8 = 1;
pub const DATABASE: u8 = 4;
pub const RELATION_MAP: u8 = 7;
pub const STANDBY: u8 = 8;
pub const HEAP2: u8 = 9;
pub const HEAP: u8 = 10;

/// Kinds of records of [`TRANSACTION`].
pub const COMMIT: u8 = 0x00;
pub const ABORT: u8 = 0x20;
pub const COMMIT_PREPARED: u8 = 0x30;
pub const ABORT_PREPARED: u8 = 0x40;
/// Kinds of records of [`HEAP`].
pub const INSERT: u8 = 0x00;
pub const DELETE: u8 = 0x10;
pub const UPDATE: u8 = 0x20;
pub const HOT_UPDATE: u8 = 0x40;
pub const IN_PLACE: u8 = 0x70;
/// A kind of record of [`HEAP2`].
pub const MULTI_INSERT: u8 = 0x50;
/// Kinds of records of [`STANDBY`].
pub const LOCK: u8 = 0x00;
pub const RUNNING_TRANSACTIONS: u8 = 0x10;

const BLOCK_ID_MAX: u8 = 32;
const FORK: u8 = 0x0f;
const HAS_IMAGE: u8 = 0x10;
const SAME_RELATION: u8 = 0x80;
const IMAGE_HAS_HOLE: u8 = 0x01;
const IMAGE_COMPRESSED: u8 = 0x1c;
/// The optional parts of a commit or an abort, in their order.
const HAS_PARTS: u8 = 0x80;
const PART_DATABASE: u32 = 1;
const PART_SUBTRANSACTIONS: u32 = 2;
const PART_DROPPED: u32 = 4;
const PART_STATISTICS: u32 = 0x100;
const PART_INVALIDATIONS: u32 = 8;

/// The names of a relation's folder and file. Shared catalogs have database 0. Files of the same name in two tablespaces count as
/// one, which only makes a backup read more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Relation {
    pub database: u32,
    pub file: u32,
}

impl Relation {
    /// Of its first file, within the data directory, as if it were in `pg_default`.
    pub fn path(self) -> String {
        match self.database {
            0 => format!("global/{}", self.file),
            database => format!("base/{database}/{}", self.file),
        }
    }
}

/// Reads little-endian fields from the front.
#[derive(Clone, Copy)]
pub struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    pub fn bytes(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    pub fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.bytes(N)?.try_into().ok()
    }

    pub fn skip(&mut self, count: usize) -> Option<()> {
        self.bytes(count).map(drop)
    }

    pub fn number(&mut self) -> Option<u32> {
        self.take().map(u32::from_le_bytes)
    }

    pub fn length(&mut self) -> Option<usize> {
        self.take().map(u16::from_le_bytes).map(usize::from)
    }

    pub fn relation(&mut self) -> Option<Relation> {
        self.skip(4)?;
        Some(Relation { database: self.number()?, file: self.number()? })
    }

    /// A count, and so many items of one size.
    pub fn list(&mut self, item_bytes: usize) -> Option<&'a [u8]> {
        let count = self.number()?;
        self.bytes(item_bytes.checked_mul(count as usize)?)
    }
}

pub fn number_at(bytes: &[u8], at: usize) -> Option<u32> {
    Fields(bytes.get(at..)?).number()
}

pub fn length_at(bytes: &[u8], at: usize) -> Option<usize> {
    Fields(bytes.get(at..)?).length()
}

/// Transaction ids wrap around.
pub fn precedes(xid: u32, other: u32) -> bool {
    (xid.wrapping_sub(other) as i32) < 0
}

/// A page that a record changes. The ranges are within [`Parts::payload`].
#[derive(Clone, Debug)]
pub struct Block {
    pub id: u8,
    pub relation: Relation,
    pub number: u32,
    pub is_main_fork: bool,
    pub image: Option<Image>,
    pub data: Range<usize>,
}

/// The whole page after the change, without its free space.
#[derive(Clone, Debug)]
pub struct Image {
    pub bytes: Range<usize>,
    /// Within the page.
    pub hole: Range<usize>,
    /// One of the bits `BKPIMAGE_COMPRESS_*`, or zero.
    pub compression: u8,
}

#[derive(Clone, Copy)]
pub struct Parts<'a> {
    pub xid: u32,
    pub manager: u8,
    pub info: u8,
    pub payload: &'a [u8],
    pub main: &'a [u8],
}

impl<'a> Parts<'a> {
    /// `None` for a record that is not understood.
    pub fn split(record: &'a [u8], note: &mut impl FnMut(Block)) -> Option<Self> {
        let mut fields = Fields(record);
        let header = fields.take::<24>()?;
        let (mut block_bytes, mut main_bytes, mut last) = (0, 0, None);
        while fields.0.len() > block_bytes + main_bytes {
            match fields.take()? {
                [255] => main_bytes = usize::from(fields.take::<1>()?[0]),
                [254] => main_bytes = fields.number()? as usize,
                [253] => fields.skip(2)?, // A replication origin.
                [252] => fields.skip(4)?, // A top-level transaction.
                [id @ 0..=BLOCK_ID_MAX] => {
                    let ([flags], data_bytes) = (fields.take()?, fields.length()?);
                    let image = if flags & HAS_IMAGE != 0 { Some(read_image(&mut fields, block_bytes)?) } else { None };
                    let data_from = image.as_ref().map_or(block_bytes, |image| image.bytes.end);
                    block_bytes = data_from + data_bytes;
                    if flags & SAME_RELATION == 0 {
                        last = Some(fields.relation()?);
                    }
                    let (relation, number, is_main_fork) = (last?, fields.number()?, flags & FORK == 0);
                    note(Block { id, relation, number, is_main_fork, image, data: data_from..block_bytes });
                }
                _ => return None,
            }
        }
        let payload = fields.bytes(block_bytes).filter(|_| fields.0.len() == main_bytes)?;
        Some(Self { xid: number_at(&header, 4)?, manager: header[17], info: header[16], payload, main: fields.0 })
    }

    /// Whether a heap record begins with an empty page.
    pub fn initializes_page(&self) -> bool {
        self.info & 0x80 != 0
    }

    /// The lines that a [`MULTI_INSERT`] fills.
    pub fn inserted_lines(&self) -> Option<Vec<usize>> {
        let line = |at: usize| if self.initializes_page() { Some(at + 1) } else { length_at(self.main, 4 + 2 * at) };
        (0..length_at(self.main, 2)?).map(line).collect()
    }

    /// For all managers but [`XLOG`].
    pub fn kind(&self) -> u8 {
        self.info & 0x70
    }
}

fn read_image(fields: &mut Fields<'_>, from: usize) -> Option<Image> {
    let (length, hole_from, [flags]) = (fields.length()?, fields.length()?, fields.take()?);
    let hole_bytes = match (flags & IMAGE_HAS_HOLE, flags & IMAGE_COMPRESSED) {
        (0, _) => 0,
        (_, 0) => 8192_usize.saturating_sub(length),
        _ => fields.length()?,
    };
    Some(Image {
        bytes: from..from + length,
        hole: hole_from..hole_from + hole_bytes,
        compression: flags & IMAGE_COMPRESSED,
    })
}

/// The relation of block 0, if the record has that block. This is quicker than [`Parts::split`].
pub fn first_relation(record: &[u8]) -> Option<Relation> {
    let mut fields = Fields(record.get(24..)?);
    let [0, flags, _, _] = fields.take()? else { return None };
    if flags & HAS_IMAGE != 0 {
        read_image(&mut fields, 0)?;
    }
    fields.relation()
}

/// A commit or an abort.
pub struct Outcome<'a> {
    /// Microseconds since the year 2000.
    pub stamp: i64,
    parts: u32,
    subtransactions: &'a [u8],
    dropped: &'a [u8],
    rest: Fields<'a>,
}

impl<'a> Outcome<'a> {
    pub fn read(record: &Parts<'a>) -> Option<Self> {
        let mut rest = Fields(record.main);
        let stamp = i64::from_le_bytes(rest.take()?);
        let parts = if record.info & HAS_PARTS != 0 { rest.number()? } else { 0 };
        rest.skip(if parts & PART_DATABASE != 0 { 8 } else { 0 })?;
        let subtransactions = if parts & PART_SUBTRANSACTIONS != 0 { rest.list(4)? } else { &[] };
        let dropped = if parts & PART_DROPPED != 0 { rest.list(12)? } else { &[] };
        Some(Self { stamp, parts, subtransactions, dropped, rest })
    }

    /// A commit does not list those that were rolled back.
    pub fn subtransactions(&self) -> impl Iterator<Item = u32> {
        self.subtransactions.as_chunks::<4>().0.iter().map(|xid| u32::from_le_bytes(*xid))
    }

    pub fn dropped(&self) -> impl Iterator<Item = Relation> {
        self.dropped.chunks(12).filter_map(|file| Fields(file).relation())
    }

    /// A commit that has changed a catalog tells standbys to empty their caches.
    pub fn changes_catalogs(&self) -> bool {
        self.parts & PART_INVALIDATIONS != 0
    }

    /// The transaction that `COMMIT PREPARED` ends. The record's header does not name it.
    pub fn prepared_xid(&self, major: u16) -> Option<u32> {
        let mut rest = self.rest;
        if self.parts & PART_STATISTICS != 0 {
            rest.list(if majors::WIDE_STATISTICS_ITEMS.is_in(major) { 16 } else { 12 })?;
        }
        if self.changes_catalogs() {
            rest.list(16)?;
        }
        rest.number()
    }
}
