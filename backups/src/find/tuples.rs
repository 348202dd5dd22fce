//! The tuples in the catalogs' files, live or dead, moved forward by heap records. Pruning never renumbers a tuple, so it is ignored.
//!
//! The layouts are those of Postgres' `bufpage.h`, `htup_details.h` and `heapam_xlog.h`. Versions 15 to 18 agree on these parts.

use super::image::restore_page;
use crate::wal::extract::PG_ATTRIBUTE;
use crate::wal::layout::{
    Block, DELETE, Fields, HEAP, HEAP2, HOT_UPDATE, IN_PLACE, INSERT, MULTI_INSERT, Parts, UPDATE, length_at, number_at,
};
use std::collections::BTreeMap;

/// Stand for a transaction that never commits, and for one that has committed.
pub const NEVER: u32 = 0;
pub const FROZEN: u32 = 2;

const PAGE_HEADER: usize = 24;
const TUPLE_HEADER: usize = 23;
const LINE_IN_USE: u32 = 1;
/// Bits of `t_infomask`.
const XMAX_LOCK_ONLY: usize = 0x0080;
const XMIN_COMMITTED: usize = 0x0100;
const XMIN_INVALID: usize = 0x0200;
const XMAX_COMMITTED: usize = 0x0400;
const XMAX_INVALID: usize = 0x0800;
const XMAX_IS_MULTI: usize = 0x1000;
/// Flags of an update: the new tuple begins, or ends, like the old one.
const HAS_PREFIX: u8 = 0x20;
const HAS_SUFFIX: u8 = 0x40;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tuple {
    pub xmin: u32,
    pub xmax: u32,
    /// The columns.
    pub data: Vec<u8>,
}

/// By line number.
pub type Page = BTreeMap<usize, Tuple>;

/// A torn page gives wrong tuples or none. The WAL replaces it before it is used.
pub fn read_page(page: &[u8]) -> Page {
    let lines = length_at(page, 12).and_then(|lower| page.get(PAGE_HEADER..lower)).unwrap_or_default();
    let tuple = |line: u32| {
        let (from, state, length) = ((line & 0x7fff) as usize, (line >> 15) & 3, (line >> 17) as usize);
        let bytes = page.get(from..from + length).filter(|_| state == LINE_IN_USE)?;
        let mask = length_at(bytes, 20)?;
        let xmin = match (mask & XMIN_COMMITTED, mask & XMIN_INVALID) {
            (0, 0) => number_at(bytes, 0)?,
            (0, _) => NEVER,
            _ => FROZEN,
        };
        // A multixact needs a row lock on a catalog, which Postgres itself does not take. Its update counts as committed.
        let xmax = match (mask & (XMAX_INVALID | XMAX_LOCK_ONLY), mask & (XMAX_COMMITTED | XMAX_IS_MULTI)) {
            (0, 0) => number_at(bytes, 4)?,
            (0, _) => FROZEN,
            _ => NEVER,
        };
        Some(Tuple { xmin, xmax, data: bytes.get(usize::from(*bytes.get(22)?)..)?.to_vec() })
    };
    let numbered = (1..).zip(lines.as_chunks::<4>().0);
    numbered.filter_map(|(number, line)| Some((number, tuple(u32::from_le_bytes(*line))?))).collect()
}

/// The columns of the tuples that one record changes.
#[derive(PartialEq, Eq, Debug, Default)]
pub struct Effect {
    pub removed: Option<Vec<u8>>,
    pub added: Option<Vec<u8>>,
    /// No rollback undoes this.
    pub overwritten: Option<Vec<u8>>,
}

#[derive(Clone, Debug)]
pub struct File {
    pub catalog: u32,
    pub pages: BTreeMap<u32, Page>,
}

impl File {
    pub fn new(catalog: u32) -> Self {
        Self { catalog, pages: BTreeMap::new() }
    }

    pub fn tuples(&self) -> impl Iterator<Item = &Tuple> {
        self.pages.values().flat_map(BTreeMap::values)
    }

    fn tuple(&mut self, block: &Block, line: usize) -> Option<&mut Tuple> {
        self.pages.get_mut(&block.number)?.get_mut(&line)
    }

    /// `None` if the record is not understood, or names a tuple that is not there.
    pub fn redo(&mut self, record: &Parts<'_>, blocks: &[Block]) -> Option<Effect> {
        for block in blocks.iter().filter(|block| block.is_main_fork) {
            if let Some(image) = &block.image {
                self.pages.insert(block.number, read_page(&restore_page(image, record.payload)?));
            }
        }
        let (first, main, mut effect) = (blocks.first()?, record.main, Effect::default());
        match (record.manager, record.kind()) {
            (HEAP, INSERT) => effect.added = Some(self.add(record, first, length_at(main, 0)?, 0, &[])?),
            (HEAP, DELETE) => effect.removed = Some(self.remove(record, first, length_at(main, 4)?)?),
            (HEAP, UPDATE | HOT_UPDATE) => {
                let old_block = blocks.iter().find(|block| block.id == 1).unwrap_or(first);
                let old = self.remove(record, old_block, length_at(main, 4)?)?;
                effect.added = Some(self.add(record, first, length_at(main, 12)?, *main.get(7)?, &old)?);
                effect.removed = Some(old);
            }
            (HEAP, IN_PLACE) => {
                let tuple = self.tuple(first, length_at(main, 0)?)?;
                if first.image.is_none() {
                    tuple.data = record.payload.get(first.data.clone())?.to_vec();
                }
                effect.overwritten = Some(tuple.data.clone());
            }
            (HEAP2, MULTI_INSERT) if self.catalog == PG_ATTRIBUTE => effect.added = self.add_several(record, first)?,
            // Postgres fills no other of these catalogs this way.
            (HEAP2, MULTI_INSERT) => return None,
            _ => {}
        }
        Some(effect)
    }

    fn remove(&mut self, record: &Parts<'_>, block: &Block, line: usize) -> Option<Vec<u8>> {
        let tuple = self.tuple(block, line)?;
        tuple.xmax = record.xid;
        Some(tuple.data.clone())
    }

    /// Returns the last tuple.
    fn add_several(&mut self, record: &Parts<'_>, block: &Block) -> Option<Option<Vec<u8>>> {
        let (lines, page) = (record.inserted_lines()?, self.pages.entry(block.number).or_default());
        if block.image.is_none() {
            if record.initializes_page() {
                page.clear();
            }
            let (tuples, mut at) = (record.payload.get(block.data.clone())?, 0_usize);
            for line in &lines {
                // Each has a header of 7 bytes, with its length first and the size of the tuple's header last.
                let (length, header_bytes) = (length_at(tuples, at)?, usize::from(*tuples.get(at + 6)?));
                let data = tuples.get(at + 7..at + 7 + length)?.get(header_bytes.checked_sub(TUPLE_HEADER)?..)?;
                page.insert(*line, Tuple { xmin: record.xid, xmax: NEVER, data: data.to_vec() });
                at = (at + 7 + length).next_multiple_of(2);
            }
        }
        Some(lines.last().and_then(|line| page.get(line)).map(|tuple| tuple.data.clone()))
    }

    fn add(&mut self, record: &Parts<'_>, block: &Block, line: usize, flags: u8, old: &[u8]) -> Option<Vec<u8>> {
        if block.image.is_some() {
            return Some(self.tuple(block, line)?.data.clone());
        }
        let mut fields = Fields(record.payload.get(block.data.clone())?);
        let prefix = if flags & HAS_PREFIX != 0 { fields.length()? } else { 0 };
        let suffix = if flags & HAS_SUFFIX != 0 { fields.length()? } else { 0 };
        let [_, _, _, _, header_bytes] = fields.take()?;
        fields.skip(usize::from(header_bytes).checked_sub(TUPLE_HEADER)?)?;
        let data = [old.get(..prefix)?, fields.0, &old[old.len().checked_sub(suffix)?..]].concat();
        let page = self.pages.entry(block.number).or_default();
        if record.initializes_page() {
            page.clear();
        }
        page.insert(line, Tuple { xmin: record.xid, xmax: NEVER, data: data.clone() });
        Some(data)
    }
}
