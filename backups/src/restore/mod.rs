//! Writes a backup and its WAL into a data directory. The WAL ends exactly where the restore is to stop, and all of it is in place
//! before Postgres starts. So no fault of the store can pass for the end of the WAL.

pub mod append;
pub mod folder;
pub mod follow;
mod journal;
mod pages;
mod replayed;
mod settings;
mod shortcut;
pub mod snapshot;
mod wal_files;
mod without_locks;

pub use journal::Unfinished;
pub use settings::FetchedSettings;
pub use shortcut::Shortcut;
pub use wal_files::Locks;

use crate::base_format::manifest::{Index, Manifest};
use crate::base_format::pack::Batch;
use crate::catalog::Catalog;
use crate::damage::{DETOURS_MAX, Damage, find_older};
use crate::error::{Error, Result, if_intact};
use crate::find::{NeededFiles, needed_files};
use crate::repository::Archive;
use crate::wal::parameters::Parameters;
use crate::wal::piece::Span;
use crate::wal::records::{Kind, Record, Records};
use crate::work::{Progress, each};
use folder::Folder;
use journal::{Journal, Step};
use pgstead_types::backups::{NeededTables, STANDBY_LIMITS_FILE};
use pgstead_types::{BackupId, Bytes, Lsn, Position};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;
use wal_files::{segment_files, write_wal};

/// `into` is empty, but for `pg_wal` where that is a link, or holds an unfinished restore of the same backup. Everything gets its owner.
///
/// [`Error::NeedsOlderBackup`] says that the backup is unusable, and that another one leads to the same `stop`.
pub fn restore(archive: &Archive, backup: BackupId, stop: Position, into: &Path, progress: &Progress) -> Result<()> {
    restore_within(archive, backup, stop, &Limits::default(), into, progress)
}

#[derive(Clone, Debug, Default)]
pub struct Limits {
    /// The pages of other tables need not be fetched.
    pub only: Option<NeededTables>,
    /// The space that the restore may take. `None` if the controller has already checked the pool's free space.
    pub room: Option<Bytes>,
    /// Without locks, the directory also gets a [`STANDBY_LIMITS_FILE`].
    pub locks: Locks,
}

/// Like [`restore`], but it may leave out the pages of tables. A [`Shortcut`] in the directory then names their files.
/// The replay needs none of those pages: the WAL has an image of each page before its first change.
pub fn restore_within(
    archive: &Archive,
    backup: BackupId,
    stop: Position,
    limits: &Limits,
    into: &Path,
    progress: &Progress,
) -> Result<()> {
    write_directory(archive, backup, stop, limits, into, progress, &|folder, _, parameters| match parameters
        .filter(|_| limits.locks == Locks::Removed)
    {
        Some(parameters) => folder.put(STANDBY_LIMITS_FILE, parameters.standby_limits().as_bytes()),
        None => Ok(()),
    })
}

/// Like [`restore`], and writes a `postgresql.conf` with which plain Postgres can replay the WAL. `spec` is the cluster's spec at
/// `stop`, if that is known; otherwise the backup's spec is used.
pub fn fetch(
    archive: &Archive,
    backup: BackupId,
    stop: Position,
    spec: Option<&serde_json::Value>,
    into: &Path,
    progress: &Progress,
) -> Result<FetchedSettings> {
    write_directory(archive, backup, stop, &Limits::default(), into, progress, &|folder, backup, parameters| {
        let settings = FetchedSettings::calc(spec.unwrap_or(&backup.spec), backup.postgres_major, parameters);
        folder.put("postgresql.conf", settings.render(stop.timeline).as_bytes()).map(|()| settings)
    })
}

/// Runs while Postgres cannot start yet. It gets the parameters that the replay needs.
type Configure<'a, T> = &'a dyn Fn(&Folder<'_>, &Manifest, Option<Parameters>) -> Result<T>;

fn write_directory<T>(
    archive: &Archive,
    backup: BackupId,
    stop: Position,
    limits: &Limits,
    into: &Path,
    progress: &Progress,
    configure: Configure<'_, T>,
) -> Result<T> {
    let (mut catalog, mut detours) = (Catalog::read(archive)?, 0);
    let flaw = catalog.backups.iter().find(|held| held.manifest.id == backup).and_then(|held| held.flaw.clone());
    if let Some((why, older)) = flaw.and_then(|why| Some((why, find_older(&catalog, backup, stop.lsn)?))) {
        return Err(Error::NeedsOlderBackup { why, older });
    }
    // The restore itself explains damage, or finds a way around it.
    let needed = limits
        .only
        .as_ref()
        .map(|tables| if_intact(needed_files(archive, &catalog, backup, stop.lsn, tables, progress)));
    let mut needed = needed.transpose()?.flatten().flatten();
    loop {
        let error =
            match restore_once(archive, &catalog, (backup, needed.as_ref(), limits), stop, into, progress, configure) {
                Ok(Some(configured)) => return Ok(configured),
                Ok(None) => {
                    needed = None;
                    continue;
                }
                Err(error) => error,
            };
        let Some(damage) = Damage::find(&catalog, &error) else { return Err(error) };
        // The parts of a merged piece stay for a day, so the same WAL may be there twice.
        let has_wal = damage.rest.backup(backup).is_ok_and(|backup| damage.rest.wal_for(backup, stop.lsn).is_some());
        if !has_wal || detours == DETOURS_MAX {
            return Err(damage.explain(backup, stop.lsn));
        }
        (catalog, detours) = (damage.rest, detours + 1);
    }
}

/// Empties a directory that holds an unfinished restore, so that another backup can be restored into it.
pub fn discard_unfinished(folder: &Path, progress: &Progress) -> Result<()> {
    let folder = Folder::lock(folder, progress)?;
    let Some(begun) = Unfinished::find(folder.root) else { return Ok(()) };
    // A restore that resumes after an interruption here must not rely on any file.
    Unfinished { next: Step::CreateFiles, ..begun }.save(&folder)?;
    folder.clear_except(journal::FILE)?;
    folder.remove(journal::FILE)
}

/// `None` if files were left out, and the WAL copies a database. The copies of such files would pass for whole ones.
fn restore_once<T>(
    archive: &Archive,
    catalog: &Catalog,
    (backup, needed, limits): (BackupId, Option<&NeededFiles>, &Limits),
    stop: Position,
    into: &Path,
    progress: &Progress,
    configure: Configure<'_, T>,
) -> Result<Option<T>> {
    let (backup, chain) = (catalog.backup(backup)?, &catalog.chain);
    let wal = catalog.wal_for(backup, stop.lsn).filter(|_| chain.contains(stop));
    let wal = wal.ok_or_else(|| {
        Error::Refused(format!(
            "the cluster's WAL does not lead from backup {} to {stop}; plan the restore again",
            backup.id
        ))
    })?;
    let mut index = backup.contents.read_index(archive)?;
    let mut left_out = BTreeSet::new();
    for slice in &mut index.slices {
        // Recovery copies the init fork of an unlogged table to its main fork.
        if needed.is_some_and(|needed| !needed.contains(&slice.path)) && !slice.path.ends_with("_init") {
            slice.extents.clear();
            left_out.insert(slice.path.clone());
        }
    }
    let shortcut = (!left_out.is_empty()).then_some(Shortcut::Partial { left_out });

    let folder = Folder::lock(into, progress)?;
    let mut begun =
        begin(&folder, Unfinished { cluster: archive.cluster, backup: backup.id, stop, next: Step::CreateFiles })?;
    let segment = |lsn| format!("pg_wal/{}", chain.segment_file(lsn, stop.lsn));
    if Shortcut::find(into)? != shortcut {
        // The earlier attempt's steps say nothing about other files.
        begun.next = Step::CreateFiles;
        begun.save(&folder)?;
        Shortcut::save(shortcut.as_ref(), &folder)?;
    }
    ensure_files(&folder, &index, segment_files(chain, catalog.wal_begin(backup)..stop.lsn), begun.next)?;

    let mut frames = pages::by_frame(&index);
    frames.retain(|frame, _| Step::Frame(*frame) >= begun.next);
    let (wal, written): (Vec<Span>, Vec<Span>) = wal.into_iter().partition(|span| Step::Wal(span.to) > begun.next);
    // The attempt that wrote this WAL may have been made by an older build, and has noted no parameters.
    let mut inspected = each(&written, |span| {
        let mut bytes = vec![0; span.to.bytes_since(span.from).0 as usize];
        for part in chain.by_segment(span.from..span.to) {
            let within = (part.start.0 - span.from.0) as usize..(part.end.0 - span.from.0) as usize;
            folder.read(&segment(part.start), part.start.0 % chain.segment_size.0, &mut bytes[within])?;
        }
        replayed::inspect(&bytes, span.from, backup.start, chain.segment_size)
    })?;
    let sizes = frames.values().map(pages::Pages::size).chain(wal.iter().map(|span| span.to.bytes_since(span.from)));
    let total = Bytes(sizes.map(|size| size.0).sum());
    // The replay may add as much as the WAL has.
    let takes = Bytes(total.0 + stop.lsn.bytes_since(backup.start).0);
    if let Some(room) = limits.room.filter(|room| *room < takes) {
        return Err(Error::Refused(format!(
            "the copy needs {takes}, and its pool can spare {room}; make room there, or cordon that node"
        )));
    }
    progress.begin(total);

    let batches = Batch::group(frames);
    let steps =
        batches.iter().map(|batch| Step::Frame(batch.first())).chain(wal.iter().map(|span| Step::Wal(span.from)));
    let journal = Journal::new(&folder, begun, steps.collect());
    let write_pages = |batch: &Batch<pages::Pages<'_>>| {
        batch.read(archive, |pages, plain| pages.write(plain, &folder))?;
        journal.on_done(Step::Frame(batch.first()))
    };
    let write_span = |span: &Span| {
        let found = write_wal(archive, chain, span, backup.start..stop.lsn, limits.locks, &folder)?;
        journal.on_done(Step::Wal(span.from)).map(|()| found)
    };
    match each(&batches, write_pages).and_then(|_| each(&wal, write_span)) {
        Ok(found) => inspected.extend(found),
        Err(error) if error.may_pass() => return journal.save_if_older(Duration::ZERO).and(Err(error)),
        Err(error) => return Err(error),
    }

    if shortcut.is_some() && inspected.iter().any(|found| found.copies_database) {
        return Ok(None);
    }
    let changes: BTreeMap<Lsn, Parameters> = inspected.into_iter().flat_map(|found| found.changes).collect();
    let parameters = Parameters::from_control_file(&backup.control).into_iter().chain(changes.into_values());
    let configured = configure(&folder, backup, parameters.reduce(Parameters::followed_by))?;
    folder.put(&format!("pg_wal/{:08X}.history", stop.timeline.0), chain.history_file(stop.timeline).as_bytes())?;
    folder.put("backup_label", backup.label.as_bytes())?;
    folder.put("recovery.signal", &[])?;
    // The control file comes last, after a sync: without it Postgres does not start on a restore that was cut short.
    folder.sync()?;
    folder.remove(journal::FILE)?;
    folder.put("global/pg_control", &backup.control).map(|()| Some(configured))
}

/// Whether a replay that has ended half-way can start over on the same files. `CREATE DATABASE ... STRATEGY file_copy` forbids that:
/// the second replay would copy the template with its later changes. An older build may also have fetched WAL that creates a tablespace.
pub fn can_replay_again(archive: &Archive, backup: BackupId, stop: Position, progress: &Progress) -> Result<bool> {
    let catalog = Catalog::read(archive)?;
    let Ok(backup) = catalog.backup(backup) else { return Ok(false) };
    let Some(wal) = catalog.wal_for(backup, stop.lsn) else { return Ok(false) };
    let copies = |record: Record| {
        matches!(record.kind, Kind::CopyDatabase | Kind::CreateTablespace)
            && (backup.start..=stop.lsn).contains(&record.end)
    };
    let harmless = each(&wal, |Span { piece, .. }| {
        progress.check()?;
        let bytes = if_intact(piece.read(archive))?;
        Ok(bytes.is_some_and(|bytes| !Records::new(&bytes, piece.from, catalog.chain.segment_size).any(copies)))
    })?;
    Ok(!harmless.contains(&false))
}

/// Where this attempt begins. For another stop the pages stay, and the WAL is written again.
fn begin(folder: &Folder<'_>, wanted: Unfinished) -> Result<Unfinished> {
    let begun = match Unfinished::find(folder.root) {
        Some(found) if (found.cluster, found.backup) == (wanted.cluster, wanted.backup) => {
            if found.stop == wanted.stop {
                return Ok(found);
            }
            let next = found.next.min(Step::Wal(Lsn(0)));
            // The note has the old stop for as long as WAL up to there may be in the folder.
            Unfinished { next, ..found }.save(folder)?;
            folder.clear_wal()?;
            Unfinished { next, ..wanted }
        }
        _ => folder.check_empty().map(|()| wanted)?,
    };
    begun.save(folder).map(|()| begun)
}

/// Gives every file its size. A file that an earlier attempt has begun to fill must still be there.
fn ensure_files(folder: &Folder<'_>, index: &Index, segments: Vec<(String, u64)>, next: Step) -> Result<()> {
    let mut folders = index.folders.iter().map(String::as_str).chain(["pg_wal", "pg_wal/archive_status"]);
    folders.try_for_each(|path| folder.make(path))?;
    let mut sizes = BTreeMap::<String, u64>::new();
    for slice in &index.slices {
        let size = sizes.entry(slice.path.clone()).or_default();
        *size = (*size).max(slice.offset + slice.length);
    }
    for (files, untouched_until) in [(Vec::from_iter(sizes), Step::CreateFiles), (segments, Step::Wal(Lsn(0)))] {
        each(&files, |(path, size)| {
            if next <= untouched_until { folder.create(path, *size).map(drop) } else { folder.check_size(path, *size) }
        })?;
    }
    Ok(())
}
