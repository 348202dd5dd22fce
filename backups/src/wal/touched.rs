//! Which pages of tables and indexes a WAL record changes.
//!
//! The layouts are those of Postgres' `xlogrecord.h`, `storage_xlog.h`, `dbcommands_xlog.h` and `xact.h`. Versions 15 to 18 agree on them.

use serde::{Deserialize, Serialize};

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

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Touched {
    /// One block of the main fork.
    Block(Relation, u32),
    /// This block and all later ones: the relation is created or truncated.
    From(Relation, u32),
    Dropped(Relation),
    /// The database is created or dropped. Its files may be copies that the WAL does not hold.
    Database(u32),
}

const BLOCK_ID_MAX: u8 = 32;
const FORK: u8 = 0x0f;
const HAS_IMAGE: u8 = 0x10;
const SAME_RELATION: u8 = 0x80;
const IMAGE_HAS_HOLE: u8 = 0x01;
const IMAGE_COMPRESSED: u8 = 0x1c;
/// In a record's header: it changes files in a way that its blocks do not show.
const SPECIAL_UPDATE: u8 = 0x01;
/// The optional parts of a commit or an abort, in their order.
const HAS_PARTS: u8 = 0x80;
const PART_DATABASE: u32 = 1;
const PART_SUBTRANSACTIONS: u32 = 2;
const PART_DROPPED: u32 = 4;

struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    fn skip(&mut self, bytes: usize) -> Option<()> {
        self.0.split_off(..bytes).map(drop)
    }

    fn number(&mut self) -> Option<u32> {
        self.take().map(u32::from_le_bytes)
    }

    fn length(&mut self) -> Option<usize> {
        self.take().map(u16::from_le_bytes).map(usize::from)
    }

    fn relation(&mut self) -> Option<Relation> {
        self.skip(4)?;
        Some(Relation { database: self.number()?, file: self.number()? })
    }
}

/// `None` for a record that is not understood. It may have changed any page.
pub fn read(record: &[u8], note: &mut impl FnMut(Touched)) -> Option<()> {
    let mut fields = Fields(record);
    let [.., info, manager, _, _, _, _, _, _] = fields.take::<24>()?;
    read_blocks(&mut fields, note)?;
    // The resource manager (1 is Transaction, 2 is Storage, 4 is Database), and its kind of record.
    match (manager, info & 0x70) {
        (1, 0x00 | 0x20 | 0x30 | 0x40) if info & HAS_PARTS != 0 => read_dropped(&mut fields, note)?,
        (2, 0x10) => note(Touched::From(fields.relation()?, 0)),
        (2, 0x20) => {
            let kept = fields.number()?;
            note(Touched::From(fields.relation()?, kept));
        }
        (4, 0x00..=0x20) => note(Touched::Database(fields.number()?)),
        _ if info & SPECIAL_UPDATE != 0 => return None,
        _ => {}
    }
    Some(())
}

/// Leaves the record's main data in `fields`.
fn read_blocks(fields: &mut Fields<'_>, note: &mut impl FnMut(Touched)) -> Option<()> {
    let (mut block_bytes, mut main_bytes, mut relation) = (0, 0, None);
    while fields.0.len() > block_bytes + main_bytes {
        match fields.take()? {
            [255] => main_bytes = usize::from(fields.take::<1>()?[0]),
            [254] => main_bytes = fields.number()? as usize,
            [253] => fields.skip(2)?, // A replication origin.
            [252] => fields.skip(4)?, // A top-level transaction.
            [0..=BLOCK_ID_MAX] => {
                let [flags] = fields.take()?;
                block_bytes += fields.length()?;
                if flags & HAS_IMAGE != 0 {
                    block_bytes += fields.length()?;
                    let [_, _, image] = fields.take()?;
                    if image & IMAGE_HAS_HOLE != 0 && image & IMAGE_COMPRESSED != 0 {
                        fields.skip(2)?;
                    }
                }
                if flags & SAME_RELATION == 0 {
                    relation = Some(fields.relation()?);
                }
                let block = Touched::Block(relation?, fields.number()?);
                if flags & FORK == 0 {
                    note(block);
                }
            }
            _ => return None,
        }
    }
    fields.skip(block_bytes).filter(|()| fields.0.len() == main_bytes)
}

/// A new relation may get the file name of a dropped one.
fn read_dropped(fields: &mut Fields<'_>, note: &mut impl FnMut(Touched)) -> Option<()> {
    fields.skip(8)?;
    let parts = fields.number()?;
    if parts & PART_DATABASE != 0 {
        fields.skip(8)?;
    }
    if parts & PART_SUBTRANSACTIONS != 0 {
        let count = fields.number()?;
        fields.skip(4 * count as usize)?;
    }
    if parts & PART_DROPPED != 0 {
        for _ in 0..fields.number()? {
            note(Touched::Dropped(fields.relation()?));
        }
    }
    Some(())
}
