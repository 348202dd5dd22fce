//! Reads from the WAL itself which row versions some transactions have removed and added. The layouts are those of Postgres' `heapam_xlog.h`.

use super::runs::{PAUSE_MAX, RUN_TIME_MAX};
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::repository::Archive;
use crate::wal::extract::IS_MOVE;
use crate::wal::layout::{
    Block, DELETE, HEAP, HEAP2, HOT_UPDATE, INSERT, MULTI_INSERT, Parts, RUNNING_TRANSACTIONS, STANDBY, UPDATE,
    length_at, number_at, precedes,
};
use crate::wal::piece::Span;
use crate::wal::records::{Kind, Record, Records};
use crate::work::Progress;
use pgstead_types::Lsn;
use pgstead_types::backups::{AccidentStep, Moment, RowVersion, Tuples};
use std::collections::{BTreeMap, BTreeSet};

/// So many row versions are listed, with up to 50 bytes of memory each. Beyond them, an undo compares whole tables.
const VERSIONS_MAX: usize = 4_000_000;

/// With the ids of the transaction and its subtransactions.
pub type Transaction = (Vec<u32>, AccidentStep);

#[derive(Default)]
pub struct Files {
    /// If it is unknown, the first changed row decides.
    pub database: Option<u32>,
    /// Those that the accident has created.
    pub new: BTreeSet<u32>,
    pub toast: BTreeSet<u32>,
}

impl Files {
    /// `COPY` writes such records, and `INSERT` does not.
    fn is_load(&self, record: &Parts<'_>, blocks: &[Block]) -> bool {
        let is_new =
            |block: &Block| Some(block.relation.database) == self.database && self.new.contains(&block.relation.file);
        (record.manager, record.kind()) == (HEAP2, MULTI_INSERT) && blocks.first().is_some_and(is_new)
    }
}

pub struct Scan<'a> {
    pub archive: &'a Archive,
    pub catalog: &'a Catalog,
    pub progress: &'a Progress,
}

impl Scan<'_> {
    fn each_record(
        &self,
        span: &Span,
        mut on_record: impl FnMut(&Record, &Parts<'_>, &[Block]) -> Result<()>,
    ) -> Result<()> {
        self.progress.check()?;
        let (bytes, mut blocks) = (span.piece.read(self.archive)?, Vec::new());
        let mut records = Records::new(&bytes, span.piece.from, self.catalog.chain.segment_size);
        while let Some(record) = records.next().filter(|record| record.end <= span.to) {
            blocks.clear();
            if let Some(parts) =
                Parts::split(records.last_bytes(), &mut |block| blocks.push(block)).filter(|_| span.from < record.end)
            {
                on_record(&record, &parts, &blocks)?;
            }
        }
        Ok(())
    }

    /// The end of the last load into a new file that follows `last_at` as the transactions of a run follow each other.
    pub fn end_of_loads(&self, wal: &[Span], files: &Files, mut last_at: Moment) -> Result<Option<Lsn>> {
        let (began, mut end, mut loading) = (last_at, None, BTreeSet::new());
        for span in wal {
            if span.piece.times.is_some_and(|(at, _)| at.since(last_at) > PAUSE_MAX || at.since(began) > RUN_TIME_MAX) {
                break;
            }
            self.each_record(span, |record, parts, blocks| {
                match record.kind {
                    Kind::Commit { at, xid: Some(xid) } if loading.remove(&xid) && at.since(last_at) <= PAUSE_MAX => {
                        (end, last_at) = (Some(record.end), at);
                    }
                    _ => loading.extend(files.is_load(parts, blocks).then_some(parts.xid)),
                }
                Ok(())
            })?;
        }
        Ok(end)
    }

    /// The WAL from a list of running transactions on that shows that `oldest` had not begun.
    fn since_before<'w>(&self, wal: &'w [Span], oldest: u32) -> Result<&'w [Span]> {
        for (place, span) in wal.iter().enumerate().rev() {
            let mut is_early = false;
            self.each_record(span, |_, parts, _| {
                let is_list = (parts.manager, parts.kind()) == (STANDBY, RUNNING_TRANSACTIONS);
                is_early |= is_list && number_at(parts.main, 12).is_some_and(|next| !precedes(oldest, next));
                Ok(())
            })?;
            if is_early {
                return Ok(&wal[place..]);
            }
        }
        Err(Error::Refused("the transaction began before the oldest WAL that the repository has without a gap".into()))
    }

    /// Fills in the versions of `steps`. Of `others`, only the loads into new files count.
    pub fn read_versions(
        &self,
        wal: &[Span],
        files: &mut Files,
        steps: &mut [Transaction],
        others: &mut [Transaction],
    ) -> Result<()> {
        let xids = steps.iter().map(|(_, step)| step.xid);
        let Some(oldest) = xids.reduce(|one, other| if precedes(one, other) { one } else { other }) else {
            return Ok(());
        };
        let (count, mut all) = (steps.len(), Vec::from_iter(steps.iter_mut().chain(others)));
        let places: BTreeMap<u32, usize> =
            all.iter().enumerate().flat_map(|(place, (xids, _))| xids.iter().map(move |xid| (*xid, place))).collect();
        let (mut room, mut moving) = (VERSIONS_MAX, BTreeMap::<usize, RowVersion>::new());
        for span in self.since_before(wal, oldest)? {
            self.each_record(span, |record, parts, blocks| {
                let Some((&place, first)) = places.get(&parts.xid).zip(blocks.first()) else { return Ok(()) };
                let (database, file) = (first.relation.database, first.relation.file);
                let is_row = matches!(parts.manager, HEAP | HEAP2) && database != 0 && !files.toast.contains(&file);
                if !is_row
                    || (place >= count && !files.is_load(parts, blocks))
                    || *files.database.get_or_insert(database) != database
                {
                    return Ok(());
                }
                let unknown = || Error::Refused(format!("the WAL record at {} is not understood", record.begin));
                let (changed, step) = (calc_tuples(parts, blocks).ok_or_else(unknown)?, &mut all[place].1);
                let version = |versions: &[(u32, u16)]| versions.first().map(|(block, line)| (file, *block, *line));
                let (old, new) = (version(&changed.removed), version(&changed.added));
                if !list(step, file, changed, &mut room) {
                    return Ok(());
                }
                // A row moves to another partition by a delete and the next insert.
                match (old, new) {
                    (Some(old), None) if parts.main.get(7).is_some_and(|flags| flags & IS_MOVE != 0) => {
                        moving.insert(place, old);
                    }
                    (old, Some(new)) => {
                        if let Some(old) = old.or_else(|| moving.remove(&place)) {
                            let origin = *step.origins.entry(old).or_insert(old);
                            step.origins.insert(new, origin);
                        }
                    }
                    _ => {}
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}

/// Returns whether the versions are listed.
fn list(step: &mut AccidentStep, file: u32, mut changed: Tuples, room: &mut usize) -> bool {
    let number = changed.removed.len() + changed.added.len();
    if number == 0 {
        return false;
    }
    let listed = step.tuples.entry(file).or_insert_with(|| Some(Tuples::default()));
    let Some((tuples, left)) = listed.as_mut().zip(room.checked_sub(number)) else {
        if let Some(tuples) = listed.take() {
            *room += tuples.removed.len() + tuples.added.len();
            step.origins.retain(|version, _| version.0 != file);
        }
        return false;
    };
    tuples.removed.append(&mut changed.removed);
    tuples.added.append(&mut changed.added);
    *room = left;
    true
}

/// A record that only locks a row gives no version.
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
