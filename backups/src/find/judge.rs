//! Collects the losses that a search asks for, with their names and their runs. Pure.

use super::names::{Key, Name, Names, Row};
use super::replay::Commit;
use super::runs::Runs;
use super::verdict::{Lost, calc_lost};
use crate::wal::chain::Chain;
use crate::wal::extract::{PG_CLASS, PG_DATABASE, PG_NAMESPACE};
use pgstead_types::backups::{Loss, LossFilter, LossId, LossKind, LossRun, LostObject, Moment};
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
    part: Option<String>,
    /// The beginning of its run.
    run: Option<Lsn>,
    is_made_by_run: bool,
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
    runs: Runs,
    /// The time and the number of transactions of each run that has several, by its beginning.
    long_runs: BTreeMap<Lsn, (Moment, u32)>,
}

impl<'a> Judge<'a> {
    pub fn new(filter: &'a LossFilter) -> Self {
        let (aliases, findings, runs, long_runs) = Default::default();
        Self { filter, aliases, findings, is_cut: false, runs, long_runs }
    }

    pub fn on_commit(&mut self, names: &Names, commit: &Commit) {
        self.note_renames(names, commit);
        let LossFilter { since, until, rows_min, .. } = *self.filter;
        let lost = calc_lost(names, commit, rows_min);
        let run = self.runs.on_commit(names, commit);
        self.long_runs
            .extend(run.filter(|run| run.transactions > 1).map(|run| (run.first, (run.began, run.transactions))));
        let made = Vec::from_iter(lost.iter().map(|one| run.is_some_and(|run| run.made.contains(&one.key))));
        let run = run.map(|run| run.first);
        if since.is_some_and(|since| commit.at < since) || until.is_some_and(|until| until < commit.at) {
            return;
        }
        for (Lost { kind, key, row, rows, part }, is_made_by_run) in lost.into_iter().zip(made) {
            let (&Commit { xid, at, begin: before, .. }, database) = (commit, String::new());
            let mut finding =
                Finding { xid, at, before, kind, key, rows, database, names: Vec::new(), part, run, is_made_by_run };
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
        let long_runs = std::mem::take(&mut self.long_runs);
        self.runs = Runs::default();
        let loss = |group: &mut [Finding]| {
            group.sort_by_key(|finding| (finding.kind, finding.key));
            Loss {
                id: LossId(chain.ending(group[0].before)),
                cluster,
                at: group[0].at,
                xid: group[0].xid,
                objects: group.iter().take(OBJECTS_MAX).map(|finding| self.describe(finding)).collect(),
                objects_left_out: group.len().saturating_sub(OBJECTS_MAX) as u64,
                run: group[0].run.and_then(|first| long_runs.get_key_value(&first)).map(
                    |(first, &(began, transactions))| LossRun {
                        first: LossId(chain.ending(*first)),
                        began,
                        transactions,
                    },
                ),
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
            part: finding.part.clone(),
            is_made_by_run: finding.is_made_by_run,
        }
    }
}

fn name_of_schema(row: &Row) -> Name {
    Name { schema: row.name.clone(), table: String::new() }
}
