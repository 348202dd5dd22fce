//! The files of a backup that the recovery of some tables needs. A file is left out only if it is known to hold something else.

use super::names::{FIRST_USER_OID, Key, Names};
use super::replay::Replay;
use super::walk::Walk;
use crate::base::files::logged_relation;
use crate::catalog::Catalog;
use crate::error::{Error, Result, if_intact};
use crate::repository::Archive;
use crate::wal::extract::{PG_CLASS, PG_DATABASE, PG_INDEX};
use crate::wal::layout::Relation;
use crate::work::Progress;
use pgstead_types::backups::NeededTables;
use pgstead_types::{BackupId, Lsn};
use std::collections::BTreeSet;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NeededFiles {
    left_out: BTreeSet<Relation>,
}

impl NeededFiles {
    /// `path` is relative to the data directory, such as `base/5/16384_vm` or `pg_xact/0000`.
    pub fn contains(&self, path: &str) -> bool {
        let main_fork = path.replace("_fsm", "").replace("_vm", "");
        logged_relation(&main_fork).is_none_or(|relation| !self.left_out.contains(&relation))
    }
}

/// `None` if that is not certain, so that all files are needed.
pub fn needed_files(
    archive: &Archive,
    catalog: &Catalog,
    backup: BackupId,
    stop: Lsn,
    tables: &NeededTables,
    progress: &Progress,
) -> Result<Option<NeededFiles>> {
    let backup = catalog.good().find(|held| held.id == backup);
    let Some((backup, run)) = backup.and_then(|backup| Some((backup, catalog.run_of(backup)?))) else {
        return Ok(None);
    };
    if catalog.wal_for(backup, stop).is_none() {
        return Ok(None);
    }
    // The restore meets the same damage, and knows the ways around it.
    let begun = if_intact(Replay::begin(archive, catalog, backup));
    if matches!(begun, Err(Error::Refused(_))) {
        return Ok(None);
    }
    let Some(mut replay) = begun? else { return Ok(None) };
    let mut left_out = BTreeSet::<Relation>::new();
    let wal = run.between(backup.start, tables.at.unwrap_or(stop));
    let walk = Walk { archive, catalog, wal: &wal, progress, exact: Default::default() };
    let walked = walk.run(&mut replay, &mut |names, commit| {
        left_out.extend(commit.dropped.iter().filter(|relation| relation.file >= FIRST_USER_OID));
        for (key, _) in commit.changed.iter().filter(|(key, (_, new))| key.catalog == PG_DATABASE && new.is_none()) {
            left_out.extend(calc_files(names, key.oid, &|_| true));
        }
    });
    if if_intact(walked)?.is_none() || replay.unsure_from.is_some() {
        return Ok(None);
    }
    let names = &replay.names;
    for (database, row) in names.all(0, PG_DATABASE) {
        let is_chosen = tables.database.as_ref().is_none_or(|name| *name == row.name);
        let is_named = |key: Key| {
            names.get(key).map(|row| names.name(key, row)).is_some_and(|name| {
                tables.schemas.contains(&name.schema) || tables.tables.iter().any(|asked| name.is_called(asked))
            })
        };
        let is_numbered = |key: Key| {
            tables.numbers.contains(&key.oid) || names.get(key).is_some_and(|row| tables.numbers.contains(&row.file))
        };
        let is_wanted = |key: Key| {
            is_chosen && (tables.is_whole_database || is_numbered(key) || names.lineage(key).into_iter().any(is_named))
        };
        let others = calc_files(names, database.oid, &|key| !is_wanted(key));
        left_out.extend(&others);
        // A number may be in use again, or in two tablespaces.
        let files =
            names.all(database.oid, PG_CLASS).map(|(_, row)| Relation { database: database.oid, file: row.file });
        for file in files.filter(|file| !others.contains(file)).chain(calc_files(names, database.oid, &is_wanted)) {
            left_out.remove(&file);
        }
    }
    left_out.retain(|relation| !replay.templates.contains(&relation.database));
    Ok(Some(NeededFiles { left_out }))
}

/// The files of the chosen users' tables and materialized views, with those of their TOAST tables and indexes.
fn calc_files(names: &Names, database: u32, is_chosen: &dyn Fn(Key) -> bool) -> BTreeSet<Relation> {
    let mut oids = BTreeSet::new();
    for (key, row) in names.all(database, PG_CLASS) {
        if key.oid >= FIRST_USER_OID && matches!(row.kind, b'r' | b'm') && row.rewrites == 0 && is_chosen(key) {
            oids.extend([key.oid, row.toast]);
        }
    }
    let indexes = names.all(database, PG_INDEX).filter(|(key, _)| oids.contains(&key.owner)).map(|(key, _)| key.oid);
    let rows = oids.iter().copied().chain(indexes).filter_map(|oid| names.get(Key::new(database, PG_CLASS, oid)));
    rows.map(|row| Relation { database, file: row.file }).collect()
}
