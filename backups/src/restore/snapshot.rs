//! Lets a snapshot of a member stand in for a backup: checks that its pages are from before the stop, and gives it the archive's WAL.
//!
//! Postgres cannot check that itself. Without a backup label it takes any end of WAL for a consistent one.

use super::folder::Folder;
use super::shortcut::Shortcut;
use super::wal_files::{Locks, segment_files, write_wal};
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use crate::repository::Archive;
use crate::wal::chain::Chain;
use crate::wal::piece::Span;
use crate::wal::records::{Kind, Record, Records};
use crate::wal::touched::{self, Touched};
use crate::work::{Progress, each};
use pgstead_types::backups::Moment;
use pgstead_types::{BackupId, Lsn, Position, Timeline};
use std::path::Path;

const PAGE: usize = 8192;
/// A control file begins with the system identifier and the versions of its layout and of the catalogs.
const IDENTITY_BYTES: usize = 16;
/// Of `checkPointCopy.redo` in the control file, from Postgres 15 to 18.
const REDO_AT: usize = 40;

/// The time of the first commit behind `stop`. A snapshot from before that time may lead to `stop`.
pub fn next_commit(archive: &Archive, catalog: &Catalog, stop: Lsn) -> Result<Option<Moment>> {
    let spans = catalog.runs.iter().flat_map(|run| run.between(stop, run.to));
    for span in spans.filter(|span| span.piece.times.is_some()) {
        if let Some(time) = records(archive, &catalog.chain, &span)?.iter().find_map(|(record, _)| record.time()) {
            return Ok(Some(time));
        }
    }
    Ok(None)
}

/// Prepares the copy of a snapshot for a replay to `stop`, in place of `backup`. It can be repeated until Postgres starts there.
pub fn restore_on_snapshot(
    archive: &Archive,
    backup: BackupId,
    stop: Position,
    into: &Path,
    progress: &Progress,
) -> Result<()> {
    let (catalog, folder) = (Catalog::read(archive)?, Folder::lock(into, progress)?);
    let chain = &catalog.chain;
    let (start, stop) = match Shortcut::find(into)? {
        Some(Shortcut::Snapshot { start, stop }) => (start, stop),
        _ => {
            let start = read_start(&folder, &catalog.backup(backup)?.control)?;
            (start, calc_stop(archive, &catalog, read_end(&folder, chain, start)?, stop)?)
        }
    };
    let begin = chain.segment(start).start;
    let wal = catalog.wal_between(Position { timeline: chain.at(begin).0, lsn: begin }, stop)?;
    // The note comes first: without the snapshot's own WAL, the checks above cannot be repeated.
    Shortcut::save(Some(&Shortcut::Snapshot { start, stop }), &folder)?;
    folder.clear_wal()?;
    segment_files(chain, begin..stop.lsn).iter().try_for_each(|(name, size)| folder.create(name, *size).map(drop))?;
    progress.begin(stop.lsn.bytes_since(begin));
    let inspected = each(&wal, |span| write_wal(archive, chain, span, start..stop.lsn, Locks::Kept, &folder))?;
    if inspected.iter().any(|found| found.copies_database) {
        return Err(Error::Refused("its WAL copies a database's files, so a replay could not be repeated".into()));
    }
    folder.put(&format!("pg_wal/{:08X}.history", stop.timeline.0), chain.history_file(stop.timeline).as_bytes())?;
    folder.sync()?;
    folder.put("recovery.signal", &[])
}

/// Where Postgres begins to replay.
fn read_start(folder: &Folder<'_>, of_backup: &[u8]) -> Result<Lsn> {
    let mut control = [0; REDO_AT + 8];
    folder.read("global/pg_control", 0, &mut control)?;
    if !of_backup.starts_with(&control[..IDENTITY_BYTES]) {
        return Err(Error::Refused("it has another system identifier or version than the backup".into()));
    }
    if !pgstead_nofollow::exists(folder.root.join("backup_label")) {
        return Ok(Lsn(u64::from_le_bytes(control.as_chunks::<8>().0[REDO_AT / 8])));
    }
    let label = folder.read_at_most("backup_label", 0, 1024)?;
    let label = String::from_utf8_lossy(&label);
    let start = label.strip_prefix("START WAL LOCATION: ").and_then(|rest| rest.split(' ').next()?.parse().ok());
    start.ok_or_else(|| Error::Refused("its backup_label does not say where its WAL begins".into()))
}

/// The end of the snapshot's own WAL; no page is newer. Every timeline counts, because any of them may have been replayed.
fn read_end(folder: &Folder<'_>, chain: &Chain, start: Lsn) -> Result<Lsn> {
    let (mut last, size) = (None::<Lsn>, chain.segment_size.0);
    for entry in folder.entries("pg_wal")? {
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some((timeline, begin)) = parse_segment(&name, size) else { continue };
        // A recycled segment has the pages of an earlier position.
        let is_at = |page: &[u8], offset: usize| page.get(8..16) == Some(&(begin + offset as u64).to_le_bytes()[..]);
        let path = format!("pg_wal/{name}");
        if begin < chain.segment(start).start.0 || !is_at(&folder.read_at_most(&path, 0, 16)?, 0) {
            continue;
        }
        let bytes = folder.read_at_most(&path, 0, size)?;
        let last_record = Records::new(&bytes, Lsn(begin), chain.segment_size).last().map(|record| record.end);
        // A damaged record must not hide the pages behind it.
        let last_page = (0..bytes.len()).step_by(PAGE).rfind(|offset| is_at(&bytes[*offset..], *offset));
        let lsn = last_record.max(last_page.map(|offset| Lsn(begin + offset as u64))).unwrap_or_default();
        if lsn > start && !chain.leads_through(Position { timeline, lsn }) {
            return Err(Error::Refused(format!("a failover has abandoned its WAL at {lsn} of timeline {timeline}")));
        }
        last = last.max(Some(lsn));
    }
    last.filter(|end| *end > start).ok_or_else(|| Error::Refused(format!("it lacks its own WAL from {start} on")))
}

fn parse_segment(name: &str, size: u64) -> Option<(Timeline, u64)> {
    let part = |at: usize| u32::from_str_radix(name.get(at..at + 8).filter(|_| name.len() == 24)?, 16).ok();
    let within = u64::from(part(16)?).checked_mul(size).filter(|within| *within < 1 << 32)?;
    Some((Timeline(part(0)?), (u64::from(part(8)?) << 32) + within))
}

/// No replay stops before the snapshot's `end`. It may go on to there if nothing commits on the way: the tables are the same.
fn calc_stop(archive: &Archive, catalog: &Catalog, end: Lsn, planned: Position) -> Result<Position> {
    if end <= planned.lsn {
        return Ok(planned);
    }
    let stop = catalog.chain.ending(end);
    for span in catalog.wal_between(planned, stop)? {
        if records(archive, &catalog.chain, &span)?.iter().any(|(record, closes)| record.kind != Kind::Other || *closes)
        {
            return Err(Error::Refused(format!("it has commits from after the target: its WAL ends at {stop}")));
        }
    }
    Ok(stop)
}

/// `DROP DATABASE` begins with an update in place of a shared catalog. It then discards the database's pages, long before its own record.
fn may_close_database(record: &[u8]) -> bool {
    // The resource manager (10 is Heap), and its kind of record.
    let is_in_place = matches!(record.get(16..18), Some(&[info, 10]) if info & 0x70 == 0x70);
    let mut is_shared = false;
    let mut note = |touched| is_shared |= matches!(touched, Touched::Block(relation, _) if relation.database == 0);
    is_in_place && (touched::read(record, &mut note).is_none() || is_shared)
}

/// Each with the verdict of [`may_close_database`].
fn records(archive: &Archive, chain: &Chain, span: &Span) -> Result<Vec<(Record, bool)>> {
    let bytes = span.piece.read(archive)?;
    let mut records = Records::new(&bytes, span.piece.from, chain.segment_size);
    let judged = std::iter::from_fn(|| Some((records.next()?, may_close_database(records.last_bytes()))));
    Ok(judged.filter(|(record, _)| span.from < record.end && record.begin < span.to).collect())
}
