//! Decides what a commit has destroyed, and whether a search asks for it. Pure.

use super::names::{Key, Name, Names, Row};
use super::replay::Commit;
use crate::wal::chain::Chain;
use crate::wal::extract::{PG_CLASS, PG_DATABASE, PG_NAMESPACE};
use pgstead_types::backups::{Loss, LossFilter, LossId, LossKind, LostObject, MANY_ROWS, Moment, ROWS_LEAST};
use pgstead_types::{ClusterId, Lsn};
use std::collections::{BTreeMap, BTreeSet};

/// Objects that do not match wait in case they get the name later. Beyond this number they go, and then the oldest of the others.
const FINDINGS_MAX: usize = 200_000;
/// Of one loss.
const OBJECTS_MAX: usize = 100;
/// Of one object.
const NAMES_MAX: usize = 32;

/// One object of a loss.
struct Finding {
    xid: u32,
    at: Moment,
    before: Lsn,
    kind: LossKind,
    key: Key,
    rows: u64,
    database: String,
    /// Of the object and its ancestors. For a database, of something in it that the search asks for.
    names: Vec<(Key, Name)>,
}

impl Finding {
    fn database_key(&self) -> Key {
        if self.key.catalog == PG_DATABASE { self.key } else { Key::new(0, PG_DATABASE, self.key.database) }
    }
}

pub struct Judge<'a> {
    filter: &'a LossFilter,
    /// All names of the objects that were renamed. A database's name is in `schema`.
    aliases: BTreeMap<Key, BTreeSet<Name>>,
    /// In the order of the commits.
    findings: Vec<Finding>,
    pub is_cut: bool,
}

impl<'a> Judge<'a> {
    pub fn new(filter: &'a LossFilter) -> Self {
        Self { filter, aliases: BTreeMap::new(), findings: Vec::new(), is_cut: false }
    }

    pub fn on_commit(&mut self, names: &Names, commit: &Commit) {
        self.note_renames(names, commit);
        let LossFilter { since, until, .. } = *self.filter;
        if since.is_some_and(|since| commit.at < since) || until.is_some_and(|until| until < commit.at) {
            return;
        }
        for (kind, key, row, rows) in calc_definitions(commit).into_iter().chain(self.calc_many_rows(names, commit)) {
            let Commit { xid, at, begin: before, .. } = *commit;
            let mut finding = Finding { xid, at, before, kind, key, rows, database: String::new(), names: Vec::new() };
            finding.database = names.label(finding.database_key());
            // A table recovery loads a database under such a name, and drops it after a cancel.
            if finding.database.starts_with("pgstead_link_") && finding.database.ends_with("_load") {
                continue;
            }
            finding.names = match kind {
                LossKind::DropDatabase => {
                    finding.before = names.doomed.get(&key.oid).copied().unwrap_or_default();
                    let schemas = names.all(key.oid, PG_NAMESPACE).map(|(key, row)| (key, name_of_schema(row)));
                    let tables = names.all(key.oid, PG_CLASS).filter(|(key, row)| row.is_table(*key));
                    let mut held = schemas.chain(tables.map(|(key, row)| (key, names.name(key, row))));
                    held.find(|(key, name)| self.is_asked_for(*key, name)).into_iter().collect()
                }
                LossKind::DropSchema => vec![(key, name_of_schema(row))],
                _ => {
                    let ancestors =
                        names.lineage(key).into_iter().skip(1).filter_map(|key| Some((key, names.get(key)?)));
                    [(key, row)].into_iter().chain(ancestors).map(|(key, row)| (key, names.name(key, row))).collect()
                }
            };
            self.findings.push(finding);
        }
        if self.findings.len() > FINDINGS_MAX {
            self.findings = self.take_matches();
            let excess = self.findings.len().saturating_sub(FINDINGS_MAX / 2);
            self.findings.drain(..excess);
            self.is_cut |= excess > 0;
        }
    }

    fn note_renames(&mut self, names: &Names, commit: &Commit) {
        let mut note = |key: Key, both: [Name; 2]| {
            if both[0] != both[1] {
                let known = self.aliases.entry(key).or_default();
                known.extend(both.into_iter().take(NAMES_MAX.saturating_sub(known.len())));
            }
        };
        for (&key, change) in &commit.changed {
            let (Some(old), Some(new)) = change else { continue };
            if old.is_table(key) {
                let made = commit.changed.get(&Key::new(key.database, PG_NAMESPACE, new.namespace));
                let mut later = names.name(key, new);
                if let Some((_, Some(schema))) = made {
                    later.schema.clone_from(&schema.name);
                }
                note(key, [names.name(key, old), later]);
            } else if key.catalog != PG_CLASS && old.name != new.name {
                note(key, [name_of_schema(old), name_of_schema(new)]);
                let tables = names.all(key.database, PG_CLASS);
                for (table, row) in tables.filter(|(table, row)| row.namespace == key.oid && row.is_table(*table)) {
                    note(table, [old, new].map(|schema| Name { schema: schema.name.clone(), table: row.name.clone() }));
                }
            }
        }
    }

    /// The partitions of a table count together.
    fn calc_many_rows<'n>(&self, names: &'n Names, commit: &Commit) -> Vec<(LossKind, Key, &'n Row, u64)> {
        let total: u64 = commit.counts.iter().map(|count| u64::from(count.deleted) + u64::from(count.updated)).sum();
        let least = self.filter.rows_min.unwrap_or(0).max(ROWS_LEAST);
        if total < least {
            return Vec::new();
        }
        let mut tables = BTreeMap::<(LossKind, Key, Key), (&Row, u64)>::new();
        for count in &commit.counts {
            // The transaction may have given the table a new file first.
            let rewritten = commit.changed.iter().filter(|(key, (_, new))| {
                key.database == count.relation.database
                    && new.as_ref().is_some_and(|new| new.file == count.relation.file)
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
            if rows >= least && (self.filter.rows_min.is_some() || rows >= MANY_ROWS || rows >= size.div_ceil(2)) {
                many.extend(family.iter().map(|&((kind, _, key), (row, rows))| (kind, key, row, rows)));
            }
        }
        many
    }

    fn aliases(&self, key: Key) -> impl Iterator<Item = &Name> {
        self.aliases.get(&key).into_iter().flatten()
    }

    fn is_asked_for(&self, key: Key, name: &Name) -> bool {
        let LossFilter { schema, table, .. } = self.filter;
        std::iter::once(name).chain(self.aliases(key)).any(|name| {
            schema.as_ref().is_none_or(|schema| *schema == name.schema)
                && table.as_ref().is_none_or(|table| name.is_called(table))
        })
    }

    fn take_matches(&mut self) -> Vec<Finding> {
        let LossFilter { database, schema, table, .. } = self.filter;
        let mut findings = std::mem::take(&mut self.findings);
        findings.retain(|finding| {
            let is_called = |asked: &String| {
                *asked == finding.database || self.aliases(finding.database_key()).any(|name| name.schema == *asked)
            };
            let is_any = schema.is_none() && table.is_none();
            database.as_ref().is_none_or(is_called)
                && (is_any || finding.names.iter().any(|(key, name)| self.is_asked_for(*key, name)))
        });
        findings
    }

    /// The losses since the last call, newest first. No restore stops before `earliest`.
    pub fn take_losses(&mut self, cluster: ClusterId, chain: &Chain, earliest: Lsn, limit: usize) -> Vec<Loss> {
        let mut findings = self.take_matches();
        findings.retain(|finding| finding.before >= earliest);
        let loss = |group: &mut [Finding]| {
            group.sort_by_key(|finding| (finding.kind, finding.key));
            Loss {
                id: LossId(chain.ending(group[0].before)),
                cluster,
                at: group[0].at,
                xid: group[0].xid,
                objects: group.iter().take(OBJECTS_MAX).map(|finding| self.describe(finding)).collect(),
                objects_left_out: group.len().saturating_sub(OBJECTS_MAX) as u64,
            }
        };
        findings.chunk_by_mut(|one, next| one.before == next.before).rev().take(limit).map(loss).collect()
    }

    fn describe(&self, finding: &Finding) -> LostObject {
        let own = finding.names.first().filter(|(key, _)| *key == finding.key).map(|(_, name)| name);
        let table = own.filter(|_| finding.key.catalog == PG_CLASS);
        let others = self.aliases(finding.key).filter(|name| table.is_some_and(|own| own != *name));
        LostObject {
            kind: finding.kind,
            database: finding.database.clone(),
            schema: own.map(|name| name.schema.clone()),
            table: table.map(|name| name.table.clone()),
            oid: finding.key.oid,
            rows: (finding.rows > 0).then_some(finding.rows),
            parents: finding.names.iter().skip(1).map(|(_, name)| name.qualified()).collect(),
            other_names: others.map(Name::qualified).collect(),
        }
    }
}

fn name_of_schema(row: &Row) -> Name {
    Name { schema: row.name.clone(), table: String::new() }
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
