//! The little that a search for losses needs of some WAL: the records of ten catalogs, counts of deleted and updated rows, and the
//! commits that matter. The sender runs this on every record, so the common path allocates nothing.

use super::layout::{
    ABORT, ABORT_PREPARED, COMMIT, COMMIT_PREPARED, DATABASE, DELETE, Fields, HEAP, HEAP2, HOT_UPDATE, Outcome, Parts,
    RELATION_MAP, RUNNING_TRANSACTIONS, Relation, STANDBY, TRANSACTION, UPDATE, XLOG, first_relation, number_at,
    precedes,
};
use super::records::Record;
use pgstead_types::Lsn;
use pgstead_types::backups::ROWS_LEAST;
use std::collections::BTreeSet;

/// The OIDs of the catalogs. Their files have the same numbers, until `VACUUM FULL` gives them new ones.
pub const PG_CLASS: u32 = 1259;
pub const PG_DATABASE: u32 = 1262;
pub const PG_INDEX: u32 = 2610;
pub const PG_INHERITS: u32 = 2611;
pub const PG_NAMESPACE: u32 = 2615;
pub const PG_ATTRIBUTE: u32 = 1249;
pub const PG_ATTRDEF: u32 = 2604;
pub const PG_CONSTRAINT: u32 = 2606;
pub const PG_TRIGGER: u32 = 2620;
pub const PG_POLICY: u32 = 3256;
/// The catalogs with the parts of tables. An index that version 1.0.0 has written lacks their records.
pub const PARTS: [u32; 5] = [PG_ATTRIBUTE, PG_ATTRDEF, PG_CONSTRAINT, PG_TRIGGER, PG_POLICY];
pub const CATALOGS: [u32; 10] =
    [PG_CLASS, PG_DATABASE, PG_INDEX, PG_INHERITS, PG_NAMESPACE, PARTS[0], PARTS[1], PARTS[2], PARTS[3], PARTS[4]];

/// Flags of a delete: it takes back the insert of an `ON CONFLICT`; it is an update that moves the row to another partition.
const IS_SPECULATIVE: u8 = 0x08;
pub const IS_MOVE: u8 = 0x10;
/// Of the two hash tables. A piece has at most some 200,000 counts, so a slot stays short.
const SLOTS: usize = 1024;
/// So many counts of a slot are compared before another one is added.
const PROBES: usize = 4;

/// The rows of one file that one transaction or subtransaction has changed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Counted {
    pub xid: u32,
    pub relation: Relation,
    pub deleted: u32,
    pub updated: u32,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Kept {
    pub begin: Lsn,
    pub end: Lsn,
    pub bytes: Vec<u8>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Extract {
    pub from: Lsn,
    pub to: Lsn,
    /// The files whose heap records and page images are left out, in order.
    pub skipped: Vec<Relation>,
    /// Of the commits in `records`, and of transactions that are still open at `to`.
    pub counts: Vec<Counted>,
    pub records: Vec<Kept>,
}

impl Extract {
    pub fn write(&self, out: &mut Vec<u8>) {
        fn put(out: &mut Vec<u8>, numbers: &[u32]) {
            out.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
        }
        out.extend([self.from.0.to_le_bytes(), self.to.0.to_le_bytes()].as_flattened());
        put(out, &[self.skipped.len() as u32, self.counts.len() as u32, self.records.len() as u32]);
        for relation in &self.skipped {
            put(out, &[relation.database, relation.file]);
        }
        for Counted { xid, relation, deleted, updated } in &self.counts {
            put(out, &[*xid, relation.database, relation.file, *deleted, *updated]);
        }
        for record in &self.records {
            out.extend([record.begin.0.to_le_bytes(), record.end.0.to_le_bytes()].as_flattened());
            put(out, &[record.bytes.len() as u32]);
            out.extend(&record.bytes);
        }
    }

    pub fn read(fields: &mut Fields<'_>) -> Option<Self> {
        let lsn = |fields: &mut Fields<'_>| fields.take().map(u64::from_le_bytes).map(Lsn);
        let relation = |fields: &mut Fields<'_>| Some(Relation { database: fields.number()?, file: fields.number()? });
        let mut extract = Self { from: lsn(fields)?, to: lsn(fields)?, ..Self::default() };
        let (skipped, counts, records) = (fields.number()?, fields.number()?, fields.number()?);
        for _ in 0..skipped {
            extract.skipped.push(relation(fields)?);
        }
        for _ in 0..counts {
            let (xid, relation) = (fields.number()?, relation(fields)?);
            extract.counts.push(Counted { xid, relation, deleted: fields.number()?, updated: fields.number()? });
        }
        for _ in 0..records {
            extract.records.push(Kept { begin: lsn(fields)?, end: lsn(fields)?, bytes: fields.list(1)?.to_vec() });
        }
        Some(extract)
    }
}

pub struct Extractor {
    extract: Extract,
    /// Catalogs in files with other numbers than [`CATALOGS`].
    moved: BTreeSet<Relation>,
    /// Every transaction that has changed rows before `extract.from` precedes this id. While it is unknown, every commit is kept.
    horizon: Option<u32>,
    /// Keeps the commits of small transactions too.
    pub keeps_all_commits: bool,
    /// The counts of open transactions, by their id.
    open: Vec<Vec<Counted>>,
    /// Some of `extract.skipped`, by their number.
    noted: Vec<Option<Relation>>,
}

impl Extractor {
    pub fn new(from: Lsn, horizon: Option<u32>, moved: BTreeSet<Relation>) -> Self {
        let extract = Extract { from, to: from, ..Extract::default() };
        Self {
            extract,
            moved,
            horizon,
            keeps_all_commits: false,
            open: vec![Vec::new(); SLOTS],
            noted: vec![None; SLOTS],
        }
    }

    pub fn on_record(&mut self, record: &Record, bytes: &[u8]) {
        self.extract.to = record.end;
        let Some(&[_, _, _, _, a, b, c, d, .., info, manager]) = bytes.first_chunk::<18>() else {
            // The rest of a record that began earlier.
            self.extract.from = record.end;
            return;
        };
        let (xid, kind) = (u32::from_le_bytes([a, b, c, d]), info & 0x70);
        let is_kept = match (manager, kind) {
            (XLOG | HEAP | HEAP2, _) => self.on_page(bytes, xid, (manager, kind)).unwrap_or(false),
            (TRANSACTION, COMMIT | ABORT) => self.on_outcome(bytes).unwrap_or(true),
            (TRANSACTION, COMMIT_PREPARED | ABORT_PREPARED) | (DATABASE | RELATION_MAP, _) => true,
            (STANDBY, RUNNING_TRANSACTIONS) => {
                // Postgres assigns no id between reading the next one and writing this record.
                let next = Parts::split(bytes, &mut drop).and_then(|parts| number_at(parts.main, 12));
                self.horizon = self.horizon.or(next);
                true
            }
            _ => false,
        };
        if is_kept {
            self.extract.records.push(Kept { begin: record.begin, end: record.end, bytes: bytes.to_vec() });
        }
    }

    /// Whether the record is kept. All blocks of these records belong to one relation.
    fn on_page(&mut self, bytes: &[u8], xid: u32, kind: (u8, u8)) -> Option<bool> {
        let relation = first_relation(bytes)?;
        let noted = &mut self.noted[relation.file as usize % SLOTS];
        if *noted != Some(relation) {
            if CATALOGS.contains(&relation.file) || self.moved.contains(&relation) {
                return Some(true);
            }
            *noted = Some(relation);
            self.extract.skipped.push(relation);
        }
        let is_update = match kind {
            (HEAP, UPDATE | HOT_UPDATE) => true,
            (HEAP, DELETE) => match *Parts::split(bytes, &mut drop)?.main.get(7)? {
                flags if flags & IS_SPECULATIVE != 0 => return Some(false),
                flags => flags & IS_MOVE != 0,
            },
            _ => return Some(false),
        };
        let (deleted, updated) = (u32::from(!is_update), u32::from(is_update));
        let slot = &mut self.open[xid as usize % SLOTS];
        match slot.iter_mut().rev().take(PROBES).find(|count| count.xid == xid && count.relation == relation) {
            Some(count) => (count.deleted, count.updated) = (count.deleted + deleted, count.updated + updated),
            None => slot.push(Counted { xid, relation, deleted, updated }),
        }
        Some(false)
    }

    /// Whether the record is kept.
    fn on_outcome(&mut self, bytes: &[u8]) -> Option<bool> {
        let parts = Parts::split(bytes, &mut drop)?;
        let (outcome, counts) = (Outcome::read(&parts)?, &mut self.extract.counts);
        let (first, mut rows) = (counts.len(), 0);
        for xid in std::iter::once(parts.xid).chain(outcome.subtransactions()) {
            self.open[xid as usize % SLOTS].retain(|count| {
                if count.xid == xid {
                    rows += u64::from(count.deleted + count.updated);
                    counts.push(*count);
                }
                count.xid != xid
            });
        }
        let may_be_many = rows >= ROWS_LEAST || self.horizon.is_none_or(|horizon| precedes(parts.xid, horizon));
        if parts.kind() == COMMIT && (may_be_many || self.keeps_all_commits) {
            return Some(true);
        }
        counts.truncate(first);
        Some(outcome.changes_catalogs() || outcome.dropped().next().is_some())
    }

    /// Also returns the horizon for the WAL that follows.
    pub fn finish(self) -> (Extract, Option<u32>) {
        let Self { mut extract, mut horizon, open, .. } = self;
        for count in open.into_iter().flatten() {
            horizon = horizon.map(|known| if precedes(count.xid, known) { known } else { count.xid.wrapping_add(1) });
            extract.counts.push(count);
        }
        extract.counts.sort_unstable();
        extract.counts.dedup_by(|next, kept| {
            let is_same = (next.xid, next.relation) == (kept.xid, kept.relation);
            if is_same {
                (kept.deleted, kept.updated) = (kept.deleted + next.deleted, kept.updated + next.updated);
            }
            is_same
        });
        extract.skipped.sort_unstable();
        extract.skipped.dedup();
        (extract, horizon)
    }
}
