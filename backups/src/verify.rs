//! Reads all that restores need, and stores which objects are damaged. Plans, retention and later backups avoid those from then on.

use crate::base_format::manifest::Slice;
use crate::base_format::pack::Batch;
use crate::catalog::{Catalog, Noted};
use crate::error::{Result, if_intact};
use crate::pace::Pace;
use crate::repository::{Archive, json};
use crate::wal::piece::Piece;
use crate::wal::tablespaces::mark_tablespaces;
use crate::work::{Progress, each};
use pgstead_types::Bytes;
use pgstead_types::backups::Moment;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the catalog with the result in it.
pub fn verify(archive: &Archive, now: Moment, progress: &Progress) -> Result<Catalog> {
    let catalog = verify_before_upgrade(archive, now, progress)?;
    let names = find_damaged(archive, &catalog, progress)?;
    store(archive, &catalog, &Noted { at: now, names })?;
    Catalog::read(archive)
}

/// The same for an archive that no cluster writes to. The access key may be read-only; then only the returned catalog has the result.
pub fn verify_stored(archive: &Archive, now: Moment, progress: &Progress) -> Result<Catalog> {
    verify_alone(archive, verify_before_upgrade(archive, now, progress)?, now, progress)
}

/// Verifies the old cluster's archive while restores of this cluster can start there. Returns this cluster's catalog.
fn verify_before_upgrade(archive: &Archive, now: Moment, progress: &Progress) -> Result<Catalog> {
    let catalog = Catalog::read(archive)?;
    let Some(origin) = catalog.origin_with_delta() else { return Ok(catalog) };
    let before = archive.repository.archive(origin.cluster);
    let Some(old) = if_intact(Catalog::read(&before))? else { return Ok(catalog) };
    Ok(catalog.with_old_cluster(&before, &verify_alone(&before, old, now, progress)?))
}

fn verify_alone(archive: &Archive, catalog: Catalog, now: Moment, progress: &Progress) -> Result<Catalog> {
    let result = Noted { at: now, names: find_damaged(archive, &catalog, progress)? };
    if let Err(error) = store(archive, &catalog, &result) {
        tracing::warn!(cluster = %archive.cluster, %error, "cannot store the result of a verification");
    }
    Ok(catalog.with_verified(result))
}

fn find_damaged(archive: &Archive, catalog: &Catalog, progress: &Progress) -> Result<BTreeSet<String>> {
    let (mut frames, mut names) = (BTreeMap::new(), BTreeSet::new());
    for contents in catalog.backups.iter().map(|backup| &backup.manifest.contents) {
        progress.check()?;
        // The listing shows the others as missing or cut short.
        let is_there =
            |pack| contents.packs.get(&pack).is_some_and(|size| catalog.objects.get(&pack.name()) == Some(&size.0));
        if !is_there(contents.index.pack) {
            continue;
        }
        match if_intact(contents.read_index(archive))? {
            Some(index) => frames.extend(
                index
                    .slices
                    .iter()
                    .flat_map(Slice::frames)
                    .filter(|frame| is_there(frame.pack))
                    .map(|frame| (frame, ())),
            ),
            None => names.extend([contents.index.pack.name()]),
        }
    }
    let (batches, pieces) = (Batch::group(frames), catalog.pieces().collect::<Vec<_>>());
    let of_batch = |batch: &Batch<()>| batch.whole.to - batch.whole.from;
    let of_piece = |piece: &Piece| catalog.objects[&piece.name()];
    progress.begin(Bytes(batches.iter().map(of_batch).chain(pieces.iter().map(of_piece)).sum()));
    let pace = Pace::new();
    let judge = |name: String, size: u64, read: Result<()>| {
        pace.give_way(progress);
        progress.add(size)?;
        Ok(if_intact(read)?.is_none().then_some(name))
    };
    let packs =
        each(&batches, |batch| judge(batch.whole.pack.name(), of_batch(batch), batch.read(archive, |(), _| Ok(()))))?;
    let wal = each(&pieces, |piece| judge(piece.name(), of_piece(piece), read_and_mark(archive, catalog, piece)))?;
    let parts: Vec<_> = catalog.origin_with_delta().iter().flat_map(|origin| origin.parts()).collect();
    let delta = each(&parts, |name| judge(name.clone(), 0, archive.get(name).map(drop)))?;
    names.extend(packs.into_iter().chain(wal).chain(delta).flatten());
    Ok(names)
}

fn store(archive: &Archive, catalog: &Catalog, result: &Noted) -> Result<()> {
    // Numbered, not dated: the last result must win whatever the clock says.
    let last = catalog.objects.keys().filter_map(|name| name.strip_prefix("verified/")?.parse::<u32>().ok()).max();
    archive.put(&format!("verified/{:010}", last.map_or(0, |last| last.saturating_add(1))), &json(result))
}

/// Marks the tablespace records in the WAL since the newest backup, and returns the catalog with the marks in it.
pub fn find_tablespaces(archive: &Archive, catalog: &Catalog, progress: &Progress) -> Result<Catalog> {
    let wal = catalog.current().and_then(|backup| catalog.wal_for(backup, catalog.wal_end()));
    each(&wal.unwrap_or_default(), |span| {
        progress.check()?;
        if_intact(read_and_mark(archive, catalog, &span.piece))
    })?;
    Catalog::read(archive)
}

/// Version 0.2.0 has sent WAL without marks. The access key may be read-only, and restores are safe without a mark.
fn read_and_mark(archive: &Archive, catalog: &Catalog, piece: &Piece) -> Result<()> {
    if let Err(error) = mark_tablespaces(archive, piece, &piece.read(archive)?, catalog.chain.segment_size) {
        tracing::warn!(cluster = %archive.cluster, %error, "cannot mark a CREATE TABLESPACE in the WAL");
    }
    Ok(())
}
