//! Finds the transactions of one accident.

use super::names::{Key, Names};
use super::replay::{Commit, Replay};
use super::runs::{RUN_TIME_MAX, Runs, calc_defined};
use super::verdict::calc_lost;
use super::versions::{Files, Scan, Transaction};
use super::walk::Walk;
use crate::base_format::manifest::Manifest;
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::plan::Plan;
use crate::repository::Archive;
use crate::wal::extract::{PG_CLASS, PG_DATABASE, PG_NAMESPACE};
use crate::wal::piece::Run;
use crate::work::Progress;
use pgstead_types::backups::{Accident, AccidentStep, LossId, LossKind, Moment, Undone};
use pgstead_types::{BackupId, Lsn};
use std::collections::{BTreeMap, BTreeSet};

pub struct FoundAccident {
    pub accident: Accident,
    /// Its name at the first commit.
    pub database: String,
    /// The end of the last commit.
    pub end: Lsn,
    /// The first loss of the run, if the accident was named by a later one.
    pub earlier: Option<LossId>,
    /// Why it cannot be undone in place.
    pub obstacle: Option<String>,
}

/// Follows the commits from a backup on, and keeps those of the accident.
#[derive(Default)]
struct Follower {
    first: Lsn,
    is_alone: bool,
    runs: Runs,
    /// The beginning of the run in which the first commit is.
    run: Option<Lsn>,
    /// The names of all databases at the first commit.
    databases: BTreeMap<u32, String>,
    is_database_dropped: bool,
    steps: Vec<Transaction>,
    /// The time of the last step's commit.
    last_at: Option<Moment>,
    /// The other commits from the first one on. `None` if they are not wanted.
    others: Option<Vec<Transaction>>,
    /// The tables in which the other commits have deleted or updated rows.
    written_beside: BTreeSet<String>,
    files: Files,
}

impl Follower {
    fn on_commit(&mut self, names: &Names, commit: &Commit) {
        let run = self.runs.on_commit(names, commit).map(|run| run.first);
        let mut step =
            AccidentStep { xid: commit.xid, begin: commit.begin, end: commit.end, ..AccidentStep::default() };
        let dropped = commit.changed.iter().filter(|(key, (_, new))| key.catalog == PG_DATABASE && new.is_none());
        let dropped = dropped.map(|(key, _)| key.oid).find(|oid| names.doomed.get(oid) == Some(&self.first));
        if commit.begin == self.first || dropped.is_some() {
            self.databases.extend(names.all(0, PG_DATABASE).map(|(key, row)| (key.oid, row.name.clone())));
            let defined = calc_defined(names, commit).into_iter().map(|(key, _)| key.database);
            let mut touched = defined.chain(commit.counts.iter().map(|count| count.relation.database));
            self.files.database = dropped.or(touched.find(|database| *database != 0));
            let relations = self.files.database.into_iter().flat_map(|database| names.all(database, PG_CLASS));
            self.files.toast.extend(relations.filter(|(_, row)| row.kind == b't').map(|(_, row)| row.file));
            (self.run, self.is_database_dropped) = (run.filter(|_| !self.is_alone), dropped.is_some());
        } else if self.steps.is_empty() {
            return;
        } else if run.is_none() || run != self.run {
            self.others.iter_mut().for_each(|others| others.push((commit.xids.clone(), step.clone())));
            let counts = commit.counts.iter().filter(|count| Some(count.relation.database) == self.files.database);
            for key in counts
                .filter(|count| count.deleted > 0 || count.updated > 0)
                .filter_map(|count| names.owner_of(count.relation))
            {
                self.written_beside.extend(names.get(key).filter(|row| row.is_table(key)).map(|row| row.name.clone()));
            }
            return;
        }
        let is_relation = |key: &Key| key.catalog != PG_NAMESPACE;
        step.defined
            .extend(calc_defined(names, commit).into_iter().map(|(key, _)| key).filter(is_relation).map(|key| key.oid));
        for (key, (old, new)) in &commit.changed {
            let (old_file, new_file) = (old.as_ref().map(|row| row.file), new.as_ref().map(|row| row.file));
            let has_rows = old.as_ref().is_some_and(|row| row.is_lasting(*key) && matches!(row.kind, b'r' | b'S'));
            step.replaced.extend((has_rows && old_file != new_file).then_some(key.oid));
            self.files.new.extend(new_file.filter(|_| old_file != new_file));
        }
        let lost = calc_lost(names, commit, Some(u64::MAX));
        step.replaced.extend(lost.iter().filter(|one| one.kind == LossKind::DropColumn).map(|one| one.key.oid));
        self.steps.push((commit.xids.clone(), step));
        self.last_at = Some(commit.at);
    }

    /// Returns the reason why a hot standby cannot show the accident, if there is one.
    fn follow(&mut self, walk: &Walk<'_>, backup: &Manifest) -> Result<Option<String>> {
        let mut replay = Replay::begin(walk.archive, walk.catalog, backup)?;
        walk.run(&mut replay, &mut |names, commit| self.on_commit(names, commit))?;
        Ok(match (replay.unsure_from, replay.snapshot_at.filter(|at| *at < self.first)) {
            (Some(lsn), _) => Some(format!("the catalogs could not be followed at {lsn}")),
            (None, None) => {
                Some("since the backup began, a transaction with over 64 subtransactions was always open".into())
            }
            (None, Some(_)) => None,
        })
    }
}

fn run_of(catalog: &Catalog, backup: &Manifest) -> Result<Run> {
    let run = catalog.replayable_runs().into_iter().find(|run| (run.from..=run.to).contains(&backup.end.lsn));
    run.ok_or_else(|| Error::Refused(format!("the WAL of backup {} has a gap; plan the recovery again", backup.id)))
}

/// `before` is the plan of a restore to just before `undone`.
pub fn find_accident(
    archive: &Archive,
    catalog: &Catalog,
    before: &Plan,
    undone: Undone,
    progress: &Progress,
) -> Result<FoundAccident> {
    let (first, is_alone, backup) = (before.stop.lsn, matches!(undone, Undone::Transaction(_)), &before.backup);
    let run = run_of(catalog, backup)?;
    let later =
        Vec::from_iter(run.between(first, run.to).into_iter().filter_map(|span| Some((span.to, span.piece.times?))));
    let began = later.first().map_or(before.moment, |(_, (_, last))| *last);
    let last = later
        .iter()
        .take(if is_alone { 1 } else { usize::MAX })
        .take_while(|(_, (at, _))| at.since(began) <= RUN_TIME_MAX);
    let wal = run.between(backup.start, last.last().map_or(first, |(to, _)| *to));
    let mut follower = Follower { first, is_alone, ..Follower::default() };
    let walk = Walk { archive, catalog, wal: &wal, progress, exact: first..Lsn(first.0 + 1) };
    let mut obstacle = follower.follow(&walk, backup)?;
    let (Some((xids, _)), Some((_, last))) = (follower.steps.first(), follower.steps.last()) else {
        return Err(Error::Refused(format!(
            "no transaction commits at {undone}; `pgstead backup find` lists the losses"
        )));
    };
    let (xid, mut end, transactions) = (xids[0], last.end, follower.steps.len() as u32);
    let scan = Scan { archive, catalog, progress };
    if follower.files.database.is_none() {
        // A transaction that has only inserted rows is not counted in the extracts.
        scan.read_versions(&run.between(run.from, end), &mut follower.files, &mut follower.steps, &mut [])?;
    } else if let Some(last_at) = follower.last_at.filter(|_| !is_alone && !follower.files.new.is_empty()) {
        end = scan.end_of_loads(&run.between(end, run.to), &follower.files, last_at)?.unwrap_or(end);
    }
    let database = follower.files.database.and_then(|oid| follower.databases.remove(&oid));
    let database =
        database.ok_or_else(|| Error::Refused(format!("transaction {xid} has changed nothing in a database")))?;
    if follower.is_database_dropped {
        obstacle = Some("it has dropped the whole database".into());
    } else if catalog.upgrade_after(backup.id).is_some() {
        obstacle = Some("no backup was taken between the last major upgrade and this accident".into());
    }
    let id = |lsn: Lsn| LossId(catalog.chain.ending(lsn));
    let (accident, earlier) =
        (Accident { first: id(first), xid, transactions }, follower.run.filter(|run| *run < first).map(id));
    Ok(FoundAccident { accident, database, end, earlier, obstacle })
}

/// The accident's transactions in the order of their commits. A `COPY` into a table that they have created or emptied is one of them.
/// Also returns the names of the tables in which other transactions have deleted or updated rows between them.
pub fn read_steps(
    archive: &Archive,
    backup: BackupId,
    accident: Accident,
    end: Lsn,
    progress: &Progress,
) -> Result<(Vec<AccidentStep>, Vec<String>)> {
    let (catalog, first) = (&Catalog::read(archive)?, accident.first.0.lsn);
    let backup = catalog.backup(backup)?;
    let run = run_of(catalog, backup)?;
    let mut follower =
        Follower { first, is_alone: accident.transactions == 1, others: Some(Vec::new()), ..Follower::default() };
    let walk = Walk { archive, catalog, wal: &run.between(backup.start, end), progress, exact: first..end };
    if let Some(why) = follower.follow(&walk, backup)? {
        return Err(Error::Refused(why));
    }
    if follower.steps.len() != accident.transactions as usize {
        return Err(Error::Refused("the repository has changed since the accident was looked up; try again".into()));
    }
    let mut others = follower.others.unwrap_or_default();
    Scan { archive, catalog, progress }.read_versions(
        &run.between(run.from, end),
        &mut follower.files,
        &mut follower.steps,
        &mut others,
    )?;
    let loads = others.into_iter().filter(|(_, step)| !step.tuples.is_empty());
    let mut steps = Vec::from_iter(follower.steps.into_iter().chain(loads).map(|(_, step)| step));
    steps.sort_by_key(|step| step.begin);
    Ok((steps, Vec::from_iter(follower.written_beside)))
}
