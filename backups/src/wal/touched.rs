//! Which pages of tables and indexes a WAL record changes.
//!
//! The layouts are those of Postgres' `storage_xlog.h` and `dbcommands_xlog.h`. Versions 15 to 18 agree on them.

pub use super::layout::Relation;
use super::layout::{Block, Fields, Outcome, Parts};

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

/// In a record's header: it changes files in a way that its blocks do not show.
const SPECIAL_UPDATE: u8 = 0x01;

/// `None` for a record that is not understood. It may have changed any page.
pub fn read(record: &[u8], note: &mut impl FnMut(Touched)) -> Option<()> {
    let parts = Parts::split(record, &mut |block: Block| {
        if block.is_main_fork {
            note(Touched::Block(block.relation, block.number));
        }
    })?;
    let mut fields = Fields(parts.main);
    // The resource manager (1 is Transaction, 2 is Storage, 4 is Database), and its kind of record.
    match (parts.manager, parts.kind()) {
        // A new relation may get the file name of a dropped one.
        (1, 0x00 | 0x20 | 0x30 | 0x40) => Outcome::read(&parts)?.dropped().map(Touched::Dropped).for_each(note),
        (2, 0x10) => note(Touched::From(fields.relation()?, 0)),
        (2, 0x20) => {
            let kept = fields.number()?;
            note(Touched::From(fields.relation()?, kept));
        }
        (4, 0x00..=0x20) => note(Touched::Database(fields.number()?)),
        _ if parts.info & SPECIAL_UPDATE != 0 => return None,
        _ => {}
    }
    Some(())
}
