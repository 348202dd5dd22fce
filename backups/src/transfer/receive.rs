//! The copying side of a transfer. It can be interrupted anywhere: the next attempt compares every page again.

use super::messages::{Listing, PART_BYTES, PagesAsked, Part, PartHead, hash, unpack, unreadable};
use crate::base::files::Found;
use crate::base_format::manifest::page_runs;
use crate::base_format::pages::PAGE;
use crate::error::{Error, Result};
use crate::restore::folder::Folder;
use crate::work::{self, Progress};
use pgstead_types::Bytes;
use std::collections::BTreeSet;
use std::path::Path;

/// One round trip compares this much, so equal data passes at the speed of the disks also between continents.
const BATCH_BYTES: u64 = 32 * PART_BYTES;
const BATCH_PARTS_MAX: usize = 256;

/// Takes a request to [`super::send_pages`] on the source, and returns its answer. Several threads call it.
pub type Fetch<'a> = &'a (dyn Fn(PagesAsked) -> Result<Vec<u8>> + Sync);

/// Makes `into` equal to the listed data directory, apart from `pg_wal`.
pub fn receive_data(into: &Path, listing: &Listing, fetch: Fetch<'_>, progress: &Progress) -> Result<()> {
    let (folder, found) = (Folder::lock(into, progress)?, listing.read()?);
    let files = found.files.iter().map(|(path, _)| (path.as_str(), false));
    let listed: BTreeSet<(&str, bool)> = found.folders.iter().map(|path| (path.as_str(), true)).chain(files).collect();
    folder.retain("", &|path, is_folder| listed.contains(&(path, is_folder)))?;
    receive(&folder, &found, fetch, progress)
}

/// Replaces the contents of `pg_wal`.
pub fn receive_wal(into: &Path, listing: &Listing, fetch: Fetch<'_>, progress: &Progress) -> Result<()> {
    let folder = Folder::lock(into, progress)?;
    folder.clear_wal()?;
    receive(&folder, &listing.read()?, fetch, progress)
}

/// Writes what `pg_backup_stop` gave, and makes the copy durable.
pub fn finish(into: &Path, label: &str, control: &[u8], progress: &Progress) -> Result<()> {
    let folder = Folder::lock(into, progress)?;
    folder.put("backup_label", label.as_bytes())?;
    folder.put("global/pg_control", control)?;
    folder.sync()
}

fn receive(folder: &Folder<'_>, found: &Found, fetch: Fetch<'_>, progress: &Progress) -> Result<()> {
    progress.begin(Bytes(found.files.iter().map(|(_, size)| size.0).sum()));
    found.folders.iter().try_for_each(|name| folder.make(name))?;
    let (mut batches, mut filled) = (Vec::<Vec<Part>>::new(), BATCH_BYTES);
    for (path, Bytes(size)) in &found.files {
        folder.ensure_at_most(path, *size)?;
        for offset_bytes in (0..(*size).max(1)).step_by(PART_BYTES as usize) {
            let length = PART_BYTES.min(size - offset_bytes);
            let length_bytes = (*size > PART_BYTES).then_some(length);
            let part = Part { path: path.clone(), offset_bytes, length_bytes, hashes: Vec::new() };
            match batches.last_mut().filter(|batch| filled < BATCH_BYTES && batch.len() < BATCH_PARTS_MAX) {
                Some(batch) => batch.push(part),
                None => {
                    batches.push(vec![part]);
                    filled = 0;
                }
            }
            filled += length;
        }
    }
    let seed = ring::rand::generate(&ring::rand::SystemRandom::new());
    let seed =
        u64::from_le_bytes(seed.map_err(|_| Error::Refused("the system gives no random numbers".into()))?.expose());
    work::each(&batches, |batch| receive_batch(folder, PagesAsked { seed, parts: batch.clone() }, fetch, progress))
        .map(drop)
}

fn receive_batch(folder: &Folder<'_>, mut asked: PagesAsked, fetch: Fetch<'_>, progress: &Progress) -> Result<()> {
    for part in &mut asked.parts {
        let present = folder.read_at_most(&part.path, part.offset_bytes, PART_BYTES)?;
        part.hashes = present.chunks(PAGE).flat_map(|page| hash(asked.seed, page)).collect();
    }
    while !asked.parts.is_empty() {
        let answer = unpack(&fetch(asked.clone())?)?;
        let (mut rest, mut done) = (&answer[..], 0);
        while done == 0 || !rest.is_empty() {
            let part = asked.parts.get(done).ok_or_else(|| unreadable("it has too many parts"))?;
            write_part(folder, part, &mut rest, progress)?;
            done += 1;
        }
        asked.parts.drain(..done);
    }
    Ok(())
}

fn write_part(folder: &Folder<'_>, part: &Part, answer: &mut &[u8], progress: &Progress) -> Result<()> {
    let head = PartHead::read(answer)?;
    if part.length_bytes.is_some() && head.length_bytes.map(u64::from) != part.length_bytes {
        return Err(unreadable("a part has another length than was asked for"));
    }
    let Some(length) = head.length_bytes.map(|length| length as usize) else { return folder.remove(&part.path) };
    let mut equal = length;
    for run in page_runs(head.changed) {
        let (start, end) = (run.start * PAGE, length.min(run.end * PAGE));
        let pages = end.checked_sub(start).and_then(|bytes| answer.split_off(..bytes));
        let pages = pages.ok_or_else(|| unreadable("it lacks pages"))?;
        folder.write(&part.path, part.offset_bytes + start as u64, pages)?;
        equal -= pages.len();
    }
    if part.length_bytes.is_none() {
        folder.ensure_at_most(&part.path, length as u64)?;
    }
    progress.add(equal as u64)
}
