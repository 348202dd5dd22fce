//! Groups commits into runs: a loss, and the losses and changes of definitions that follow it closely in its database. Pure.
//!
//! The WAL names no session, so time must decide. A job that changes the same tables again and again stays in a run of its own.

use super::names::{Key, Names};
use super::replay::Commit;
use super::verdict::calc_lost;
use crate::wal::extract::PG_NAMESPACE;
use pgstead_types::Lsn;
use pgstead_types::backups::{LossKind, Moment};
use std::collections::BTreeSet;
use std::time::Duration;

/// The longest pause within a run. A longer one would join more work that has nothing to do with the accident.
pub const PAUSE_MAX: Duration = Duration::from_secs(5);
/// It bounds a run's memory, and the WAL that is read to find its end.
pub const RUN_TIME_MAX: Duration = Duration::from_hours(1);

pub struct Run {
    database: u32,
    /// The beginning of the first commit.
    pub first: Lsn,
    pub began: Moment,
    pub transactions: u32,
    /// The objects that it has created.
    pub made: BTreeSet<Key>,
    last_at: Moment,
    /// When it last reached a relation that it had not touched before.
    spread_at: Moment,
    /// The names of its relations and schemas.
    subjects: BTreeSet<String>,
}

#[derive(Default)]
pub struct Runs(Vec<Run>);

impl Runs {
    /// Returns the commit's run, if it has one.
    pub fn on_commit(&mut self, names: &Names, commit: &Commit) -> Option<&Run> {
        let lost = calc_lost(names, commit, None);
        let lost = Vec::from_iter(lost.iter().filter(|one| one.kind != LossKind::DropDatabase));
        let mut subjects = calc_defined(names, commit);
        subjects.extend(lost.iter().map(|one| (one.key, one.row.name.as_str())));
        let (database, at) = (subjects.first()?.0.database, commit.at);
        self.0.retain(|run| at.since(run.last_at) <= PAUSE_MAX && at.since(run.began) <= RUN_TIME_MAX);
        let knows =
            |run: &Run| run.database == database && subjects.iter().any(|(_, name)| run.subjects.contains(*name));
        let spreads = |run: &Run| run.database == database && at.since(run.spread_at) <= PAUSE_MAX;
        let place = match self.0.iter().rposition(knows).or_else(|| self.0.iter().rposition(spreads)) {
            Some(place) => place,
            None if lost.is_empty() => return None,
            None => {
                let (first, made, subjects) = (commit.begin, BTreeSet::new(), BTreeSet::new());
                self.0.push(Run {
                    database,
                    first,
                    began: at,
                    transactions: 0,
                    made,
                    last_at: at,
                    spread_at: at,
                    subjects,
                });
                self.0.len() - 1
            }
        };
        let run = &mut self.0[place];
        for (_, name) in subjects {
            if run.subjects.insert(name.to_string()) {
                run.spread_at = at;
            }
        }
        run.made.extend(commit.changed.iter().filter(|(_, (old, _))| old.is_none()).map(|(key, _)| *key));
        (run.transactions, run.last_at) = (run.transactions.saturating_add(1), at);
        Some(run)
    }
}

/// The relations and schemas whose definition the commit changes, with their names.
pub fn calc_defined<'a>(names: &'a Names, commit: &'a Commit) -> Vec<(Key, &'a str)> {
    let changed = commit.changed.iter().filter_map(|(key, (old, new))| Some((*key, old.as_ref().or(new.as_ref())?)));
    let with_parts = commit.parts.iter().filter_map(|part| Some((part.table, names.get(part.table)?)));
    let is_users = |(key, row): &(Key, &super::names::Row)| {
        !row.name.starts_with("pg_t") && (row.is_lasting(*key) || key.catalog == PG_NAMESPACE)
    };
    changed.chain(with_parts).filter(is_users).map(|(key, row)| (key, row.name.as_str())).collect()
}
