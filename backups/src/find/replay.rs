//! Replays the catalogs from a base backup on, and shows each commit with the names from just before it.
//!
//! Until the backup's end its pages are not consistent, so only the tuples move. There the names are read from the tuples. From then
//! on, each change waits under its transaction until the commit.

use super::names::{FIRST_USER_OID, Key, Names, Row};
use super::parts::{Part, read_part};
use super::stored::{CatalogFiles, Stored};
use super::tuples::{Effect, FROZEN, File, NEVER};
use crate::base_format::manifest::Manifest;
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::repository::Archive;
use crate::wal::extract::{CATALOGS, Counted, Kept, PARTS, PG_CLASS, PG_DATABASE, PG_INDEX, PG_INHERITS, PG_NAMESPACE};
use crate::wal::file_map::{mapped_catalog, read_map};
use crate::wal::layout::{
    Block, COMMIT, COMMIT_PREPARED, DATABASE, Outcome, Parts, RELATION_MAP, Relation, STANDBY, TRANSACTION, number_at,
    precedes,
};
use crate::wal::records::POSTGRES_EPOCH_US;
use pgstead_types::Lsn;
use pgstead_types::backups::Moment;
use pgstead_types::majors;
use std::collections::{BTreeMap, BTreeSet};

/// Each may find the file of `pg_database`, then of a `pg_class`, then of the catalogs that it names.
const REWINDS_MAX: u8 = 4;
/// Kinds of records of [`DATABASE`].
const CREATE_BY_FILE_COPY: u8 = 0x00;
const CREATE_BY_WAL_LOG: u8 = 0x10;
/// An update in place looks back this far, so that a transaction with many tables does not take quadratic time.
const RECENT_VERSIONS: usize = 256;

/// A row that a transaction has added or removed.
pub struct Version {
    /// Greater for a later version of the same row.
    order: u64,
    pub is_added: bool,
    pub key: Key,
    pub row: Row,
}

#[derive(Default)]
struct Pending {
    versions: Vec<Version>,
    counts: Vec<Counted>,
    parts: Vec<Part>,
}

pub struct Commit {
    pub xid: u32,
    /// With those of its subtransactions.
    pub xids: Vec<u32>,
    pub at: Moment,
    /// Of its record.
    pub begin: Lsn,
    pub end: Lsn,
    /// Rows of catalogs, before and after.
    pub changed: BTreeMap<Key, (Option<Row>, Option<Row>)>,
    /// The steps between the two.
    pub versions: Vec<Version>,
    pub counts: Vec<Counted>,
    pub dropped: Vec<Relation>,
    /// In the order of their changes within each subtransaction.
    pub parts: Vec<Part>,
}

pub type OnCommit<'a> = &'a mut dyn FnMut(&Names, &Commit);

pub struct Replay<'a> {
    stored: Stored<'a>,
    major: u16,
    catalogs: CatalogFiles,
    /// The backup's end, until it is reached.
    consistent_at: Option<Lsn>,
    /// Files that the WAL has named only during the backup. Their earlier changes may have been passed over.
    late: BTreeSet<Relation>,
    /// Files in use that were late or unknown, with their catalogs.
    missed: BTreeMap<Relation, u32>,
    pending: BTreeMap<u32, Pending>,
    /// The transactions in the WAL that have changed catalogs.
    committed: BTreeSet<u32>,
    position: Lsn,
    pub names: Names,
    /// The databases whose files were copied for a new one.
    pub templates: BTreeSet<u32>,
    /// The first record that could not be followed. Later names may be wrong.
    pub unsure_from: Option<Lsn>,
    /// The first complete list of running transactions. A hot standby takes no query before it.
    pub snapshot_at: Option<Lsn>,
    /// Counts the changes of [`Self::moved_catalogs`].
    pub moves: u64,
    /// When it grows, the replay needs the WAL from the beginning again. It has shown no commit yet.
    pub rewinds: u8,
}

impl<'a> Replay<'a> {
    /// `start` is one of [`Catalog::starts`].
    pub fn begin(archive: &'a Archive, catalog: &Catalog, start: &Manifest) -> Result<Self> {
        let major = start.postgres_major;
        if !majors::KNOWN.contains(&major) {
            let (least, most) = majors::KNOWN.into_inner();
            return Err(Error::Refused(format!(
                "this build cannot search the WAL of Postgres {major}; expected {least} to {most}. Restore with --at"
            )));
        }
        let stored = match catalog.upgrade_after(start.id) {
            Some(origin) => Stored::in_delta(archive, origin)?,
            None => Stored::in_backup(archive, start)?,
        };
        Ok(Self {
            catalogs: stored.read_catalogs(major, &BTreeMap::new())?,
            stored,
            major,
            consistent_at: Some(start.end.lsn),
            late: BTreeSet::new(),
            missed: BTreeMap::new(),
            pending: BTreeMap::new(),
            committed: BTreeSet::new(),
            position: start.start,
            names: Names::default(),
            templates: BTreeSet::new(),
            unsure_from: None,
            snapshot_at: None,
            moves: 0,
            rewinds: 0,
        })
    }

    /// The catalogs whose records an index does not have.
    pub fn moved_catalogs(&self) -> BTreeSet<Relation> {
        self.catalogs.files.keys().filter(|relation| relation.file >= FIRST_USER_OID).copied().collect()
    }

    /// The counts must come before the commit.
    pub fn on_counts(&mut self, counts: &[Counted]) {
        for group in counts.chunk_by(|one, next| one.xid == next.xid) {
            self.pending.entry(group[0].xid).or_default().counts.extend(group);
        }
    }

    pub fn on_record(&mut self, record: &Kept, on_commit: OnCommit<'_>) -> Result<()> {
        if self.consistent_at.is_some_and(|end| end < record.end) {
            self.ensure_consistent()?;
            if self.consistent_at.is_some() {
                return Ok(());
            }
        }
        self.position = record.begin;
        let mut blocks = Vec::<Block>::new();
        let followed = match Parts::split(&record.bytes, &mut |block| blocks.push(block)) {
            Some(parts) if parts.manager == TRANSACTION => self.on_outcome(&parts, record.end, on_commit)?,
            Some(parts) => self.redo(&parts, &blocks),
            None => None,
        };
        if followed.is_none() && blocks.first().is_none_or(|block| !self.late.contains(&block.relation)) {
            self.unsure_from.get_or_insert(record.begin);
        }
        Ok(())
    }

    /// Call it only at the backup's end or later.
    pub fn ensure_consistent(&mut self) -> Result<()> {
        let Some(end) = self.consistent_at.take() else { return Ok(()) };
        let (was_unsure, missed) = (self.unsure_from, self.missed.len());
        self.read_rows(0)?;
        let databases: Vec<_> = self.names.all(0, PG_DATABASE).map(|(key, row)| (key.oid, row.is_invalid)).collect();
        for (database, is_invalid) in databases {
            if is_invalid {
                self.names.doomed.insert(database, Lsn(0));
            } else {
                self.read_rows(database)?;
            }
        }
        self.late.clear();
        // A catalog was rewritten during the backup, so the backup's own pages did not name its file.
        if self.missed.len() > missed && self.rewinds < REWINDS_MAX {
            self.catalogs = self.stored.read_catalogs(self.major, &self.missed)?;
            (self.names, self.consistent_at, self.unsure_from) = (Names::default(), Some(end), was_unsure);
            self.pending.clear();
            self.committed.clear();
            self.rewinds += 1;
        }
        Ok(())
    }

    /// Reads a database's names from its tuples. Returns the files in use.
    fn read_rows(&mut self, database: u32) -> Result<Vec<Relation>> {
        let catalogs: &[u32] =
            if database == 0 { &[PG_DATABASE] } else { &[PG_CLASS, PG_NAMESPACE, PG_INHERITS, PG_INDEX] };
        let mut used = Vec::new();
        for &catalog in catalogs {
            let file = match catalog {
                PG_DATABASE | PG_CLASS => self.catalogs.mapped.get(&database).copied(),
                _ => self.names.get(Key::new(database, PG_CLASS, catalog)).map(|row| row.file),
            };
            let relation = Relation { database, file: file.unwrap_or(catalog) };
            used.push(relation);
            let held = self.catalogs.files.get(&relation);
            // `pg_inherits` is often empty, and then has no pages.
            if (held.is_none() && relation.file != PG_INHERITS) || self.late.contains(&relation) {
                self.missed.extend((relation.file >= FIRST_USER_OID).then_some((relation, catalog)));
                self.unsure_from.get_or_insert(self.position);
            }
            for tuple in held.into_iter().flat_map(File::tuples).filter(|tuple| tuple.xmin != NEVER) {
                let Some((key, row)) = Row::parse(database, catalog, self.major, &tuple.data) else { continue };
                let mut is_done = |xid: u32| -> Result<bool> {
                    Ok(xid != NEVER
                        && (xid <= FROZEN || self.committed.contains(&xid) || self.stored.has_committed(xid)?))
                };
                let (is_added, is_removed) = (is_done(tuple.xmin)?, is_done(tuple.xmax)?);
                if is_removed {
                    continue;
                }
                if tuple.xmax != NEVER {
                    let version = Version { order: 0, is_added: false, key, row: row.clone() };
                    self.pending.entry(tuple.xmax).or_default().versions.push(version);
                }
                if is_added {
                    self.names.set(key, Some(row));
                } else {
                    let version = Version { order: u64::from(tuple.xmax == NEVER), is_added: true, key, row };
                    self.pending.entry(tuple.xmin).or_default().versions.push(version);
                }
            }
        }
        Ok(used)
    }

    fn watch(&mut self, relation: Relation, catalog: u32) {
        self.catalogs.files.entry(relation).or_insert_with(|| {
            self.moves += 1;
            self.late.extend(self.consistent_at.filter(|_| relation.file >= FIRST_USER_OID).map(|_| relation));
            File::new(catalog)
        });
    }

    fn redo(&mut self, record: &Parts<'_>, blocks: &[Block]) -> Option<()> {
        match record.manager {
            DATABASE => self.on_database(record),
            RELATION_MAP => {
                let database = number_at(record.main, 0)?;
                let file = read_map(database, record.main.get(12..)?)?;
                let is_known = file < FIRST_USER_OID || self.catalogs.files.contains_key(&Relation { database, file });
                self.catalogs.mapped.insert(database, file);
                self.watch(Relation { database, file }, mapped_catalog(database));
                (is_known || self.consistent_at.is_some()).then_some(())
            }
            // No transaction before the oldest running one commits any more. After a crash it has no abort either.
            STANDBY => {
                let oldest = number_at(record.main, 16)?;
                let lacks_subtransactions = *record.main.get(8)? != 0;
                self.snapshot_at = self.snapshot_at.or((!lacks_subtransactions).then_some(self.position));
                self.pending.retain(|xid, _| !precedes(*xid, oldest));
                Some(())
            }
            _ => self.on_pages(record, blocks),
        }
    }

    fn on_database(&mut self, record: &Parts<'_>) -> Option<()> {
        let (database, catalogs) = (number_at(record.main, 0)?, &mut self.catalogs);
        let copy = |relation: &Relation| Relation { database, ..*relation };
        let copies: Vec<_> = match record.kind() {
            CREATE_BY_FILE_COPY => {
                let template = number_at(record.main, 8)?;
                self.templates.insert(template);
                catalogs.mapped.extend(catalogs.mapped.get(&template).map(|file| (database, *file)));
                let files = catalogs.files.iter().filter(|(relation, _)| relation.database == template);
                files.map(|(relation, file)| (copy(relation), file.clone())).collect()
            }
            // The record does not name the template, whose numbers the new files get. Its pages follow as images.
            CREATE_BY_WAL_LOG => {
                let files = catalogs.files.iter().filter(|(relation, _)| relation.database != 0);
                files.map(|(relation, file)| (copy(relation), File::new(file.catalog))).collect()
            }
            _ => return Some(()),
        };
        catalogs.files.extend(copies);
        self.moves += 1;
        Some(())
    }

    fn on_pages(&mut self, record: &Parts<'_>, blocks: &[Block]) -> Option<()> {
        let relation = blocks.first()?.relation;
        if CATALOGS.contains(&relation.file) {
            self.catalogs.files.entry(relation).or_insert_with(|| File::new(relation.file));
        }
        // A commit may have dropped the file since the record was extracted.
        let Some(file) = self.catalogs.files.get_mut(&relation) else { return Some(()) };
        let (catalog, major) = (file.catalog, self.major);
        if PARTS.contains(&catalog) {
            // No name of a table depends on these, so a record that cannot be followed leaves the other results certain.
            let effect = file.redo(record, blocks).unwrap_or_default();
            if let Some(part) = read_part(relation.database, catalog, major, &effect) {
                self.pending.entry(record.xid).or_default().parts.push(part);
            }
            return Some(());
        }
        let Effect { removed, added, overwritten } = file.redo(record, blocks)?;
        let parse = |data: &[u8]| Row::parse(relation.database, catalog, major, data);
        let is_delete = added.is_none();
        for (data, is_added) in [(removed, false), (added, true)] {
            let Some(data) = data else { continue };
            let (key, row) = parse(&data)?;
            if let Some((moved, catalog)) = row.catalog_file(key).filter(|_| is_added) {
                self.watch(moved, catalog);
            }
            if self.consistent_at.is_some() {
                continue;
            }
            // Before version 15.4, a drop did not mark the database as invalid first.
            if is_delete && catalog == PG_DATABASE {
                self.names.doomed.entry(key.oid).or_insert(self.position);
            }
            let version = Version { order: self.position.0, is_added, key, row };
            self.pending.entry(record.xid).or_default().versions.push(version);
        }
        if let Some(data) = overwritten.filter(|_| self.consistent_at.is_none()) {
            let (key, row) = parse(&data)?;
            if row.is_invalid {
                self.names.doomed.entry(key.oid).or_insert(self.position);
            }
            // An index build counts the rows, also of a table whose row this transaction has just written.
            let own = self.pending.get_mut(&record.xid).into_iter().flat_map(|own| own.versions.iter_mut().rev());
            if let Some(version) = own.take(RECENT_VERSIONS).find(|version| version.is_added && version.key == key) {
                version.row.estimated_rows = row.estimated_rows;
            }
            // An uncommitted `TRUNCATE` has another file, and says nothing about the rows that it destroys.
            if let Some(known) = self.names.get(key).filter(|known| known.file == row.file).cloned() {
                self.names.set(key, Some(Row { estimated_rows: row.estimated_rows, ..known }));
            }
        }
        Some(())
    }

    fn on_outcome(&mut self, record: &Parts<'_>, end: Lsn, on_commit: OnCommit<'_>) -> Result<Option<()>> {
        let Some(outcome) = Outcome::read(record) else { return Ok(None) };
        let dropped: Vec<Relation> = outcome.dropped().collect();
        for relation in &dropped {
            self.catalogs.files.remove(relation);
        }
        let xid = match record.kind() {
            COMMIT => Some(record.xid),
            COMMIT_PREPARED => outcome.prepared_xid(self.major),
            _ => return Ok(Some(())),
        };
        let Some(xid) = xid else { return Ok(None) };
        let (mut versions, mut counts, mut parts) = (Vec::new(), Vec::new(), Vec::new());
        let xids = Vec::from_iter(std::iter::once(xid).chain(outcome.subtransactions()));
        for &xid in &xids {
            self.committed.extend(outcome.changes_catalogs().then_some(xid));
            if let Some(mut pending) = self.pending.remove(&xid) {
                versions.append(&mut pending.versions);
                counts.append(&mut pending.counts);
                parts.append(&mut pending.parts);
            }
        }
        if self.consistent_at.is_some() {
            return Ok(Some(()));
        }
        versions.sort_by_key(|version| (version.key, version.order));
        let changed = versions.chunk_by(|one, next| one.key == next.key).map(|steps| self.calc_change(steps)).collect();
        let at = Moment(outcome.stamp.saturating_add(POSTGRES_EPOCH_US));
        let commit = Commit { xid, xids, at, begin: self.position, end, changed, versions, counts, dropped, parts };
        on_commit(&self.names, &commit);
        for (key, (old, new)) in commit.changed {
            let exists = (old.is_some(), new.is_some());
            self.names.set(key, new);
            if key.catalog == PG_DATABASE && exists != (true, true) {
                self.names.remove_database(key.oid);
                self.names.doomed.remove(&key.oid);
                let used = if exists.1 { self.read_rows(key.oid)? } else { Vec::new() };
                self.catalogs.files.retain(|relation, file| {
                    relation.database != key.oid
                        || used.contains(relation)
                        || (exists.1 && PARTS.contains(&file.catalog))
                });
            }
        }
        Ok(Some(()))
    }

    /// A row before and after all its steps. The order of steps from before the backup is only partly known, so they are counted.
    fn calc_change(&self, steps: &[Version]) -> (Key, (Option<Row>, Option<Row>)) {
        let (key, added) = (steps[0].key, steps.iter().filter(|step| step.is_added).count());
        let removed = steps.len() - added;
        let old = self.names.get(key);
        let remains = usize::from(old.is_some()) + added > removed;
        let new = steps.iter().rfind(|step| step.is_added).map(|step| &step.row).filter(|_| remains);
        (key, (old.cloned(), new.cloned()))
    }
}
