//! Decides what one commit has destroyed. Pure.

use super::names::{Key, Names, Row};
use super::parts::Change;
use super::replay::Commit;
use crate::wal::extract::{PG_DATABASE, PG_NAMESPACE};
use pgstead_types::backups::{LossKind, MANY_ROWS, ROWS_LEAST};
use std::collections::{BTreeMap, BTreeSet};

pub struct Lost<'a> {
    pub kind: LossKind,
    /// Of the object, or of the table that has lost a part.
    pub key: Key,
    /// From before the commit.
    pub row: &'a Row,
    pub rows: u64,
    pub part: Option<String>,
}

/// Without `rows_min`, a change of rows counts if it is large for its table.
pub fn calc_lost<'a>(names: &'a Names, commit: &'a Commit, rows_min: Option<u64>) -> Vec<Lost<'a>> {
    let whole = calc_definitions(commit).into_iter().chain(calc_many_rows(names, commit, rows_min));
    let whole = whole.map(|(kind, key, row, rows)| Lost { kind, key, row, rows, part: None });
    whole.chain(calc_parts(names, commit)).collect()
}

/// The parts that a remaining table has lost. One that has come back under its name does not count, unless it is a column.
fn calc_parts<'a>(names: &'a Names, commit: &Commit) -> Vec<Lost<'a>> {
    let mut balance = BTreeMap::<(Key, LossKind, &str), i64>::new();
    for part in commit.parts.iter().filter(|part| part.change != Change::Altered) {
        *balance.entry((part.table, part.kind, &part.name)).or_default() +=
            if part.change == Change::Added { 1 } else { -1 };
    }
    let is_index = |key: &Key, row: &Row| row.is_lasting(*key) && matches!(row.kind, b'i' | b'I');
    let made = commit.changed.iter().filter_map(|(key, (_, new))| new.as_ref().filter(|new| is_index(key, new)));
    let made: BTreeSet<&str> = made.map(|row| row.name.as_str()).collect();
    for (key, change) in &commit.changed {
        let ((Some(old), None), Some(table)) = (change, names.table_of_index(*key)) else { continue };
        let name = old.name.as_str();
        // `REINDEX CONCURRENTLY` drops the old index under such a name.
        let is_replaced = made.contains(name) || name.trim_end_matches(char::is_numeric).ends_with("_ccold");
        if is_index(key, old) && !is_replaced && !balance.contains_key(&(table, LossKind::DropConstraint, name)) {
            balance.insert((table, LossKind::DropIndex, name), -1);
        }
    }
    let lost = |((key, kind, name), _): ((Key, LossKind, &str), i64)| {
        let is_dropped = matches!(commit.changed.get(&key), Some((_, None)));
        let row = names.get(key).filter(|row| row.is_lasting(key) && matches!(row.kind, b'r' | b'p' | b'm' | b'v'))?;
        (!is_dropped).then(|| Lost { kind, key, row, rows: 0, part: Some(name.to_string()) })
    };
    balance.into_iter().filter(|(_, sum)| *sum < 0).filter_map(lost).collect()
}

/// The partitions of a table count together.
fn calc_many_rows<'n>(names: &'n Names, commit: &Commit, rows_min: Option<u64>) -> Vec<(LossKind, Key, &'n Row, u64)> {
    let total: u64 = commit.counts.iter().map(|count| u64::from(count.deleted) + u64::from(count.updated)).sum();
    let least = rows_min.unwrap_or(ROWS_LEAST).max(1);
    if total < least {
        return Vec::new();
    }
    let mut tables = BTreeMap::<(LossKind, Key, Key), (&Row, u64)>::new();
    for count in &commit.counts {
        // The transaction may have given the table a new file first.
        let rewritten = commit.changed.iter().filter(|(key, (_, new))| {
            key.database == count.relation.database && new.as_ref().is_some_and(|new| new.file == count.relation.file)
        });
        let Some(key) = names.owner_of(count.relation).or_else(|| rewritten.map(|(key, _)| *key).next()) else {
            continue;
        };
        let Some(row) = names.get(key).filter(|row| row.is_table(key)) else { continue };
        let root = names.lineage(key).pop().unwrap_or(key);
        for (kind, rows) in [(LossKind::Delete, count.deleted), (LossKind::Update, count.updated)] {
            if rows > 0 {
                tables.entry((kind, root, key)).or_insert((row, 0)).1 += u64::from(rows);
            }
        }
    }
    let (tables, mut many) = (Vec::from_iter(tables), Vec::new());
    for family in tables.chunk_by(|(one, _), (next, _)| (one.0, one.1) == (next.0, next.1)) {
        let rows: u64 = family.iter().map(|(_, (_, rows))| rows).sum();
        let size = family.iter().fold(0, |sum, (_, (row, _))| row.estimated_rows.saturating_add(sum));
        if rows >= least && (rows_min.is_some() || rows >= MANY_ROWS || rows >= size.div_ceil(2)) {
            many.extend(family.iter().map(|&((kind, _, key), (row, rows))| (kind, key, row, rows)));
        }
    }
    many
}

/// The drops, truncations and rewrites, each with the old row and its estimated rows.
fn calc_definitions(commit: &Commit) -> Vec<(LossKind, Key, &Row, u64)> {
    // A rewrite fills the file of a transient table, which has that table's OID as its number. A move changes the tablespace.
    let added = || commit.versions.iter().filter(|version| version.is_added);
    let filled: BTreeSet<u32> =
        added().filter(|version| version.row.rewrites != 0).map(|version| version.key.oid).collect();
    let is_emptied = |version: &Row, old: &Row| {
        version.file != old.file && version.tablespace == old.tablespace && !filled.contains(&version.file)
    };
    let old_row = |key: &Key| commit.changed.get(key).and_then(|(old, _)| old.as_ref());
    let emptied = added().filter(|version| old_row(&version.key).is_some_and(|old| is_emptied(&version.row, old)));
    let emptied: BTreeSet<Key> = emptied.map(|version| version.key).collect();

    let mut found = Vec::new();
    for (&key, (old, new)) in &commit.changed {
        let Some(old) = old else { continue };
        let kind = match (key.catalog, new) {
            (PG_DATABASE, None) => LossKind::DropDatabase,
            (PG_NAMESPACE, None) if !old.name.starts_with("pg_") => LossKind::DropSchema,
            (_, None) if old.is_lasting(key) && matches!(old.kind, b'v' | b'm') => LossKind::DropView,
            _ if !old.is_table(key) => continue,
            (_, None) => LossKind::DropTable,
            _ if emptied.contains(&key) => LossKind::Truncate,
            (_, Some(new)) if new.file != old.file => LossKind::Rewrite,
            _ => continue,
        };
        found.push((kind, key, old, old.estimated_rows));
    }
    found
}
