//! Turns a target into a backup and a position in the WAL, or refuses it with what can be reached. Nothing is written here.

use crate::base_format::manifest::Manifest;
use crate::catalog::Catalog;
use crate::damage::{DETOURS_MAX, Damage};
use crate::error::{Error, Result};
use crate::repository::Archive;
use crate::wal::piece::{Run, Span};
use crate::wal::records::{Kind, Record, Records};
use pgstead_types::backups::{Moment, Target};
use pgstead_types::{BackupId, Bytes, Lsn, Position, Timeline};
use std::time::Duration;

/// Commits take their time stamp before their place in the WAL, so stamps are a little out of order. More is a clock that went back.
const DISORDER_MAX: Duration = Duration::from_secs(10);
/// About a minute of WAL: DROP DATABASE only removes files between its record and its commit.
const DROP_PIECES_MAX: usize = 20;
/// Ranges that a refusal names.
const RANGES_SHOWN: usize = 3;

#[derive(Clone, Debug)]
pub struct Plan {
    pub backup: Manifest,
    pub stop: Position,
    /// The time of that position.
    pub moment: Moment,
    /// The WAL that is replayed.
    pub wal: Bytes,
    /// The greatest timeline in the archive.
    pub last_timeline: Timeline,
}

impl Plan {
    /// The same target, reached from a backup that the operator has chosen.
    pub fn starting_from(self, catalog: &Catalog, backup: BackupId) -> Result<Self> {
        let backup = catalog.backup(backup)?;
        if catalog.wal_for(backup, self.stop.lsn).is_none() {
            return Err(Error::Refused(format!(
                "backup {} ends at {}, and the WAL does not lead from there to {}; choose a backup that ends before \
                 the target and after any gap",
                backup.id, backup.finished, self.moment
            )));
        }
        Ok(Self { backup: backup.clone(), wal: self.stop.lsn.bytes_since(catalog.wal_begin(backup)), ..self })
    }
}

/// A piece of WAL that turns out to be unusable counts as a gap, as it would after a verification.
pub fn plan(archive: &Archive, catalog: &Catalog, target: &Target) -> Result<Plan> {
    let (mut damage, mut detours) = (None::<Damage>, 0);
    loop {
        let catalog = damage.as_ref().map_or(catalog, |damage| &damage.rest);
        let error = match plan_once(archive, catalog, target) {
            Ok(plan) => return Ok(plan),
            Err(error) => error,
        };
        match (Damage::find(catalog, &error).filter(|_| detours < DETOURS_MAX), error, damage) {
            (Some(found), ..) => (damage, detours) = (Some(found), detours + 1),
            (None, Error::Refused(why), Some(damage)) => {
                return Err(Error::Refused(format!("{}, so {why}", damage.why)));
            }
            (None, error, _) => return Err(error),
        }
    }
}

fn plan_once(archive: &Archive, catalog: &Catalog, target: &Target) -> Result<Plan> {
    let search = Search { archive, catalog, target };
    let commit = |xid: u64| {
        // The WAL has the lower half of what `pg_current_xact_id` shows.
        let short = xid as u32;
        let may_have = |span: &Span| span.piece.xids.is_some_and(|(least, most)| (least..=most).contains(&short));
        let found = search.last(
            &catalog.runs,
            may_have,
            |record| matches!(record.kind, Kind::Commit { xid, .. } if xid == Some(short)),
        )?;
        found.ok_or_else(|| search.refuse(&format!("the WAL in the repository has no commit of transaction {xid}")))
    };
    match target {
        Target::Time(time) => search.at_time(*time),
        Target::Position(lsn) => {
            let has_it = |span: &Span| span.from < *lsn && *lsn <= span.to;
            let found = search.last(&catalog.runs, has_it, |record| record.begin < *lsn)?;
            let record = found.ok_or_else(|| search.refuse(&format!("the repository has no WAL at {lsn}")))?;
            search.at(if record.end == *lsn { record.end } else { record.begin })
        }
        Target::Transaction(xid) => search.at(commit(*xid)?.end),
        Target::BeforeTransaction(xid) => search.before_commit(*xid as u32, commit(*xid)?.begin),
        Target::BeforeLoss(id) => {
            // The same LSN on another timeline is another history, such as that of a fork.
            let lsn = id.0.lsn;
            let has_it = |span: &Span| catalog.chain.leads_through(id.0) && (span.from..=span.to).contains(&lsn);
            match search.last(&catalog.runs, has_it, |record| record.begin == lsn || record.end == lsn)? {
                Some(_) => search.at(lsn),
                None => Err(search.refuse(&format!("the WAL in the repository has no loss {id}"))),
            }
        }
        Target::Named(wanted) => {
            let is_it = |record: &Record| matches!(&record.kind, Kind::Point { name, .. } if name == wanted);
            let found = search.last(&catalog.runs, |span| span.piece.points > 0, is_it)?;
            let end = found
                .ok_or_else(|| search.refuse(&format!("the WAL in the repository has no restore point {wanted:?}")))?
                .end;
            match catalog.runs.last().is_some_and(|run| run.from < end && run.to == catalog.wal_end()) {
                true => search.at(end),
                false => Err(Error::Refused(format!(
                    "a later point {wanted:?} may be lost in a gap of the WAL; choose the one before the gap with --position {end}"
                ))),
            }
        }
        Target::Backup(id) => catalog.backup(*id).map(|backup| search.planned(backup, backup.end.lsn, backup.finished)),
        Target::Latest => match catalog.current_start().zip(catalog.restorable().last()) {
            Some((backup, range)) => Ok(search.planned(backup, catalog.wal_end(), range.until)),
            None => Err(search.refuse("no backup leads to the newest WAL without a gap")),
        },
    }
}

struct Search<'a> {
    archive: &'a Archive,
    catalog: &'a Catalog,
    target: &'a Target,
}

impl Search<'_> {
    fn planned(&self, backup: &Manifest, stop: Lsn, moment: Moment) -> Plan {
        let chain = &self.catalog.chain;
        let before = self.catalog.upgrade_after(backup.id).map_or(0, |_| self.catalog.wal_before.0);
        let wal = Bytes(before + stop.bytes_since(self.catalog.wal_begin(backup)).0);
        Plan { backup: backup.clone(), stop: chain.ending(stop), moment, wal, last_timeline: chain.timeline }
    }

    fn at(&self, stop: Lsn) -> Result<Plan> {
        let found = self.catalog.starts().rfind(|backup| self.catalog.wal_for(backup, stop).is_some());
        let backup =
            found.ok_or_else(|| self.refuse(&format!("no backup ends before {stop} and has all WAL up to there")))?;
        let stamp = self.last_stamp(backup.end.lsn, stop)?.and_then(|record| record.time());
        Ok(self.planned(backup, stop, stamp.unwrap_or(backup.finished)))
    }

    fn before_commit(&self, xid: u32, stop: Lsn) -> Result<Plan> {
        let spans = self.catalog.runs.iter().flat_map(|run| &run.spans).rev().filter(|span| span.from < stop);
        for span in spans.take(DROP_PIECES_MAX) {
            if self.records(span)?.iter().any(|record| record.kind == Kind::DropDatabase { xid }) {
                return Err(Error::Refused("this transaction drops a database, which is gone before the commit; choose a time before the command began".into()));
            }
        }
        self.at(stop)
    }

    fn at_time(&self, time: Moment) -> Result<Plan> {
        let catalog = self.catalog;
        let outside = || self.refuse(&format!("{time} cannot be restored"));
        let has_it = |run: &&Run| catalog.times_of(run).is_some_and(|range| (range.from..=range.until).contains(&time));
        let runs = catalog.replayable_runs();
        let run = runs.iter().rfind(has_it).ok_or_else(outside)?;
        let backup = catalog.good_in(run).rfind(|backup| backup.finished <= time).ok_or_else(outside)?;
        // From the first backup on: a later one may have been stamped by a clock that went back.
        let begin = catalog.good_in(run).find(|backup| backup.finished <= time).unwrap_or(backup).end.lsn;

        let mut later = None;
        for span in
            run.spans.iter().filter(|span| span.to > begin && span.piece.times.is_some_and(|(_, last)| last > time))
        {
            later = self.records(span)?.into_iter().find(|record| record.end > begin && record.time() > Some(time));
            if later.is_some() {
                break;
            }
        }
        let limit = later.as_ref().map_or(run.to, |record| record.begin);
        if let Some(ahead) = later.and_then(|record| record.time()) {
            let went_back = |stamp: Moment| stamp <= time && ahead.since(stamp) > DISORDER_MAX;
            let may_have = |span: &Span| span.to > limit && span.piece.times.is_some_and(|(first, _)| went_back(first));
            let is_one = |record: &Record| record.begin > limit && record.time().is_some_and(went_back);
            if let Some(other) = self.last(std::slice::from_ref(run), may_have, is_one)? {
                return Err(Error::Refused(format!(
                    "a leader's clock went back, so {time} is in the WAL twice; choose --position {limit} or --position {}",
                    other.end
                )));
            }
        }
        let backup = catalog
            .good_in(run)
            .rfind(|backup| backup.finished <= time && backup.end.lsn <= limit)
            .ok_or_else(outside)?;
        // Not just before the next commit: DROP DATABASE removes its files before it commits.
        let stop = self.last_stamp(backup.end.lsn, limit)?.map_or(backup.end.lsn, |record| record.end);
        Ok(self.planned(backup, stop, time))
    }

    fn last_stamp(&self, after: Lsn, upto: Lsn) -> Result<Option<Record>> {
        let may_have = |span: &Span| span.to > after && span.from < upto && span.piece.times.is_some();
        self.last(&self.catalog.runs, may_have, |record| {
            after < record.end && record.end <= upto && record.time().is_some()
        })
    }

    /// The last record that fits. Only the pieces whose names allow for one are read.
    fn last(
        &self,
        runs: &[Run],
        may_have: impl Fn(&Span) -> bool,
        fits: impl Fn(&Record) -> bool,
    ) -> Result<Option<Record>> {
        for span in runs.iter().flat_map(|run| &run.spans).rev().filter(|span| may_have(span)) {
            if let Some(record) = self.records(span)?.into_iter().rfind(&fits) {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    fn records(&self, span: &Span) -> Result<Vec<Record>> {
        let bytes = span.piece.read(self.archive)?;
        let records = Records::new(&bytes, span.piece.from, self.catalog.chain.segment_size);
        Ok(records.filter(|record| span.from < record.end && record.end <= span.to).collect())
    }

    fn refuse(&self, why: &str) -> Error {
        let near = if let Target::Time(time) = self.target { *time } else { Moment(i64::MAX) };
        let mut ranges = self.catalog.restorable();
        ranges.sort_by_key(|range| range.from.distance(near).min(range.until.distance(near)));
        let nearest: Vec<String> = ranges.iter().take(RANGES_SHOWN).map(ToString::to_string).collect();
        let first_start = self.catalog.good().next().map(|backup| backup.start);
        let why = match self.catalog.tablespaces.iter().rfind(|mark| Some(mark.end.lsn) > first_start) {
            Some(mark) => format!("{why} (no restore replays the CREATE TABLESPACE at {})", mark.begin),
            None => why.to_string(),
        };
        Error::Refused(match nearest.is_empty() {
            true => {
                "the repository has no complete backup of this cluster; `pgstead backup create` takes one".to_string()
            }
            false if matches!(self.target, Target::BeforeLoss(_) | Target::BeforeTransaction(_)) => format!(
                "{why}; `pgstead backup find` lists the losses with their ids and XIDs, and the backups reach {}",
                nearest.join(", and ")
            ),
            false => format!("{why}; choose a time {}", nearest.join(", or ")),
        })
    }
}
