//! The pages that have changed between the starts of two backups, according to the WAL in the repository. The later backup need not
//! read the others. Changes after its own start are replayed by every restore.

use crate::base_format::manifest::{EXTENT, Manifest};
use crate::base_format::pages::PAGE;
use crate::catalog::Catalog;
use crate::error::{Result, if_intact};
use crate::pace::Pace;
use crate::repository::Archive;
use crate::wal::piece::Span;
use crate::wal::records::Records;
use crate::wal::touched::{self, Relation, Touched};
use crate::work::{Progress, each};
use pgstead_types::majors;
use pgstead_types::{Bytes, Lsn};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

const BLOCKS_PER_EXTENT: u64 = (EXTENT / PAGE) as u64;
/// Reading more WAL than the database has data would spare nothing. So much is read in any case: it is mostly the empty ends of segments.
const WAL_ALWAYS_READ: Bytes = Bytes(256 << 20);

#[derive(Default)]
pub struct Changes {
    after: Lsn,
    upto: Lsn,
    /// One bit for each block of an extent.
    blocks: BTreeMap<(Relation, u64), u128>,
    from: BTreeMap<Relation, u32>,
    dropped: BTreeSet<Relation>,
    databases: BTreeSet<u32>,
}

impl Changes {
    /// `None` unless every record between the two starts is there and understood.
    pub fn read(
        archive: &Archive,
        catalog: &Catalog,
        parent: &Manifest,
        upto: Lsn,
        progress: &Progress,
    ) -> Result<Option<Self>> {
        let size = upto.bytes_since(parent.start);
        // `touched` knows only the WAL of these versions. With others, every page is read.
        let is_of_use =
            majors::KNOWN.contains(&parent.postgres_major) && size <= parent.contents.size.max(WAL_ALWAYS_READ);
        match is_of_use && catalog.wal_for(parent, upto).is_some() {
            true => Self::between(archive, catalog, parent.start, upto, progress),
            false => Ok(None),
        }
    }

    /// `None` unless every record between the two positions is there and understood.
    pub fn between(
        archive: &Archive,
        catalog: &Catalog,
        after: Lsn,
        upto: Lsn,
        progress: &Progress,
    ) -> Result<Option<Self>> {
        let Some(run) = catalog.runs.iter().find(|run| run.from <= after && upto <= run.to) else { return Ok(None) };
        let spans: Vec<_> = run.spans.iter().filter(|span| span.to > after && span.from < upto).collect();
        progress.begin(upto.bytes_since(after));
        let (changes, pace) = (Mutex::new(Self { after, upto, ..Self::default() }), Pace::new());
        let understood = each(&spans, |span| {
            let span = Span { from: span.from.max(after), to: span.to.min(upto), piece: span.piece };
            pace.give_way(progress);
            progress.add(span.to.bytes_since(span.from).0)?;
            let found = if_intact(span.piece.read(archive))?
                .and_then(|bytes| touched_in(&span, &bytes, catalog.chain.segment_size));
            let mut changes = changes.lock().unwrap_or_else(PoisonError::into_inner);
            found.iter().flatten().for_each(|touched| changes.note(*touched));
            Ok(found.is_some())
        })?;
        Ok(changes.into_inner().ok().filter(|_| !understood.contains(&false)))
    }

    fn note(&mut self, touched: Touched) {
        match touched {
            Touched::Block(relation, block) => {
                let block = u64::from(block);
                *self.blocks.entry((relation, block / BLOCKS_PER_EXTENT)).or_default() |=
                    1 << (block % BLOCKS_PER_EXTENT);
            }
            Touched::From(relation, block) => {
                let least = self.from.entry(relation).or_insert(block);
                *least = block.min(*least);
            }
            Touched::Dropped(relation) => {
                self.from.insert(relation, 0);
                self.dropped.insert(relation);
            }
            Touched::Database(database) => self.databases.extend([database]),
        }
    }

    /// One bit for each changed page of the extent that begins with this block.
    pub fn in_extent(&self, relation: Relation, first: u64) -> u128 {
        let from = if self.databases.contains(&relation.database) { Some(&0) } else { self.from.get(&relation) };
        let tail = from.map_or(0, |from| u128::MAX.unbounded_shl(u64::from(*from).saturating_sub(first) as u32));
        tail | self.blocks.get(&(relation, first / BLOCKS_PER_EXTENT)).unwrap_or(&0)
    }

    /// Whether a record truncates this block, or drops or replaces its relation.
    pub fn removes(&self, relation: Relation, block: u64) -> bool {
        self.databases.contains(&relation.database)
            || self.from.get(&relation).is_some_and(|from| u64::from(*from) <= block)
    }

    pub fn drops(&self, relation: Relation) -> bool {
        self.dropped.contains(&relation)
    }

    /// Whether the record that ends there is among those that were read.
    pub fn covers(&self, end: Lsn) -> bool {
        self.after < end && end <= self.upto
    }
}

fn touched_in(span: &Span, bytes: &[u8], segment_size: Bytes) -> Option<Vec<Touched>> {
    let (mut records, mut found) = (Records::new(bytes, span.piece.from, segment_size), Vec::new());
    loop {
        let end = records.next()?.end;
        if end > span.from {
            touched::read(records.last_bytes(), &mut |touched| found.push(touched))?;
        }
        if end >= span.to {
            return Some(found);
        }
    }
}
