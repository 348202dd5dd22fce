//! Finds the transactions of one accident, and the row versions that each of them has removed and added.

use super::names::{Key, Names};
use super::replay::{Commit, Replay};
use super::runs::{RUN_TIME_MAX, Runs, calc_defined};
use super::verdict::calc_lost;
use super::walk::Walk;
use crate::base_format::manifest::Manifest;
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::plan::Plan;
use crate::repository::Archive;
use crate::wal::extract::{PG_DATABASE, PG_NAMESPACE};
use crate::wal::layout::{
    Block, DELETE, HEAP, HEAP2, HOT_UPDATE, INSERT, MULTI_INSERT, Parts, RUNNING_TRANSACTIONS, Relation, STANDBY,
    UPDATE, length_at, number_at, precedes,
};
use crate::wal::piece::{Run, Span};
use crate::wal::records::Records;
use crate::work::Progress;
use pgstead_types::backups::{Accident, AccidentStep, LossId, LossKind, Tuples, Undone};
use pgstead_types::{BackupId, Lsn};
use std::collections::{BTreeMap, BTreeSet};

/// So many row versions are listed, with 8 bytes of memory each. Beyond them, an undo compares whole tables.
const TUPLES_MAX: usize = 8_000_000;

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
    database: Option<u32>,
    is_database_dropped: bool,
    /// Each with the ids of its transaction and subtransactions.
    steps: Vec<(Vec<u32>, AccidentStep)>,
    /// The other commits from the first one on. `None` if they are not wanted.
    others: Option<Vec<(Vec<u32>, AccidentStep)>>,
    /// The files that the steps have created.
    new_files: BTreeSet<u32>,
}

impl Follower {
    fn on_commit(&mut self, names: &Names, commit: &Commit) {
        let run = self.runs.on_commit(names, commit).map(|run| run.first);
        let mut step = AccidentStep { begin: commit.begin, end: commit.end, ..AccidentStep::default() };
        let dropped = commit.changed.iter().filter(|(key, (_, new))| key.catalog == PG_DATABASE && new.is_none());
        let dropped = dropped.map(|(key, _)| key.oid).find(|oid| names.doomed.get(oid) == Some(&self.first));
        if commit.begin == self.first || dropped.is_some() {
            self.databases.extend(names.all(0, PG_DATABASE).map(|(key, row)| (key.oid, row.name.clone())));
            let defined = calc_defined(names, commit).into_iter().map(|(key, _)| key.database);
            let mut touched = defined.chain(commit.counts.iter().map(|count| count.relation.database));
            self.database = dropped.or(touched.find(|database| *database != 0));
            (self.run, self.is_database_dropped) = (run.filter(|_| !self.is_alone), dropped.is_some());
        } else if self.steps.is_empty() {
            return;
        } else if run.is_none() || run != self.run {
            self.others.iter_mut().for_each(|others| others.push((commit.xids.clone(), step.clone())));
            return;
        }
        let is_relation = |key: &Key| key.catalog != PG_NAMESPACE;
        step.defined
            .extend(calc_defined(names, commit).into_iter().map(|(key, _)| key).filter(is_relation).map(|key| key.oid));
        for (key, (old, new)) in &commit.changed {
            let (old_file, new_file) = (old.as_ref().map(|row| row.file), new.as_ref().map(|row| row.file));
            let has_rows = old.as_ref().is_some_and(|row| row.is_lasting(*key) && matches!(row.kind, b'r' | b'S'));
            step.replaced.extend((has_rows && old_file != new_file).then_some(key.oid));
            self.new_files.extend(new_file.filter(|_| old_file != new_file));
        }
        let lost = calc_lost(names, commit, Some(u64::MAX));
        step.replaced.extend(lost.iter().filter(|one| one.kind == LossKind::DropColumn).map(|one| one.key.oid));
        self.steps.push((commit.xids.clone(), step));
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
    let (xid, end, transactions) = (xids[0], last.end, follower.steps.len() as u32);
    if follower.database.is_none() {
        // A transaction that has only inserted rows is not counted in the extracts.
        read_tuples(archive, catalog, &run.between(run.from, end), &mut follower, progress)?;
    }
    let database = follower.database.and_then(|oid| follower.databases.remove(&oid));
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
pub fn read_steps(
    archive: &Archive,
    backup: BackupId,
    accident: Accident,
    end: Lsn,
    progress: &Progress,
) -> Result<Vec<AccidentStep>> {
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
    read_tuples(archive, catalog, &run.between(run.from, end), &mut follower, progress)?;
    let loads = follower.others.into_iter().flatten().filter(|(_, step)| !step.tuples.is_empty());
    let mut steps = Vec::from_iter(follower.steps.into_iter().chain(loads).map(|(_, step)| step));
    steps.sort_by_key(|step| step.begin);
    Ok(steps)
}

/// Reads the WAL backwards, until a list of running transactions shows that no step had begun.
fn read_tuples(
    archive: &Archive,
    catalog: &Catalog,
    wal: &[Span],
    follower: &mut Follower,
    progress: &Progress,
) -> Result<()> {
    let Follower { steps, others, database, new_files, .. } = follower;
    let oldest =
        steps.iter().map(|(xids, _)| xids[0]).reduce(|one, other| if precedes(one, other) { one } else { other });
    let count = steps.len();
    let mut all = Vec::from_iter(steps.iter_mut().chain(others.iter_mut().flatten()));
    let places: BTreeMap<u32, usize> =
        all.iter().enumerate().flat_map(|(place, (xids, _))| xids.iter().map(move |xid| (*xid, place))).collect();
    let mut room = TUPLES_MAX;
    for span in wal.iter().rev() {
        progress.check()?;
        let (bytes, mut is_early) = (span.piece.read(archive)?, false);
        let mut records = Records::new(&bytes, span.piece.from, catalog.chain.segment_size);
        while let Some(record) = records.next().filter(|record| record.end <= span.to) {
            let mut blocks = Vec::new();
            let parts = Parts::split(records.last_bytes(), &mut |block| blocks.push(block));
            let Some(parts) = parts.filter(|_| span.from < record.end) else { continue };
            if (parts.manager, parts.kind()) == (STANDBY, RUNNING_TRANSACTIONS) {
                is_early |= number_at(parts.main, 12).zip(oldest).is_some_and(|(next, oldest)| !precedes(oldest, next));
            }
            let Some(&place) = places.get(&parts.xid).filter(|_| matches!(parts.manager, HEAP | HEAP2)) else {
                continue;
            };
            let Some(Relation { database: found, file }) = blocks.first().map(|block| block.relation) else { continue };
            let is_load = (parts.manager, parts.kind()) == (HEAP2, MULTI_INSERT) && new_files.contains(&file);
            if found == 0 || (place >= count && !is_load) || *database.get_or_insert(found) != found {
                continue;
            }
            let unknown = || Error::Refused(format!("the WAL record at {} is not understood", record.begin));
            let mut changed = calc_tuples(&parts, &blocks).ok_or_else(unknown)?;
            let number = changed.removed.len() + changed.added.len();
            if number > 0 {
                let listed = all[place].1.tuples.entry(file).or_insert_with(|| Some(Tuples::default()));
                match (listed.as_mut(), room.checked_sub(number)) {
                    (Some(tuples), Some(left)) => {
                        tuples.removed.append(&mut changed.removed);
                        tuples.added.append(&mut changed.added);
                        room = left;
                    }
                    _ => room += listed.take().map_or(0, |tuples| tuples.removed.len() + tuples.added.len()),
                }
            }
        }
        if is_early {
            return Ok(());
        }
    }
    Err(Error::Refused("the transaction began before the oldest WAL that the repository has without a gap".into()))
}

/// The layouts are those of Postgres' `heapam_xlog.h`. A record that only locks a row gives no version.
fn calc_tuples(record: &Parts<'_>, blocks: &[Block]) -> Option<Tuples> {
    let (first, mut tuples) = (blocks.first()?, Tuples::default());
    let at = |block: &Block, offset: usize| Some((block.number, length_at(record.main, offset)? as u16));
    match (record.manager, record.kind()) {
        (HEAP, INSERT) => tuples.added.push(at(first, 0)?),
        (HEAP, DELETE) => tuples.removed.push(at(first, 4)?),
        (HEAP, UPDATE | HOT_UPDATE) => {
            tuples.removed.push(at(blocks.iter().find(|block| block.id == 1).unwrap_or(first), 4)?);
            tuples.added.push(at(first, 12)?);
        }
        (HEAP2, MULTI_INSERT) => {
            tuples.added.extend(record.inserted_lines()?.iter().map(|line| (first.number, *line as u16)))
        }
        _ => {}
    }
    Some(tuples)
}
