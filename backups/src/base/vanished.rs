//! Finds pages that the last backup has and the member has lost. A checksum says nothing about a page of zeros or a short file.
//!
//! A logged relation loses pages only by a WAL record that truncates or drops it. The copy lists the relations that have lost pages,
//! and the publication looks for the records: one may come after the backup's start.

use super::changes::Changes;
use super::earlier::Part;
use super::files;
use crate::base_format::manifest::{EXTENT, Hashes, Index, Manifest, Slice, Vanished};
use crate::base_format::pages::{PAGE, last_change};
use crate::catalog::Catalog;
use crate::error::{Error, Result, if_intact};
use crate::repository::Archive;
use crate::wal::touched::Relation;
use crate::work::{Progress, each};
use pgstead_types::{Bytes, Lsn};
use std::collections::{BTreeMap, BTreeSet};

/// A leader removes a dropped relation's files after the commit, and no checkpoint waits for that. So the last backup may have files
/// that were dropped before its start. So much earlier WAL is searched before a missing file counts as lost.
const LATE_REMOVAL_MAX: Bytes = Bytes(1 << 30);
/// Pages up to this LSN are in no WAL record yet, and standbys lack them. New pages have 0, and those of a GiST build have 1.
const NEVER_LOGGED: Lsn = Lsn(1);

/// The new copy, for a comparison with its parent.
pub struct Comparison<'a> {
    pub archive: &'a Archive,
    pub start: Lsn,
    pub index: &'a Index,
    /// The numbers of the pages of zeros within each slice that has any.
    pub zeros: &'a BTreeMap<Part, BTreeSet<usize>>,
    pub hash_of_zeros: [u8; 8],
    /// Between the parent's start and `start`.
    pub changes: Option<&'a Changes>,
    pub progress: &'a Progress,
}

impl Comparison<'_> {
    pub fn find_vanished(&self, parent: &Manifest) -> Result<Option<Vanished>> {
        let Some(before) = if_intact(parent.contents.read_index(self.archive))? else { return Ok(None) };
        let lengths: BTreeMap<_, _> =
            self.index.slices.iter().map(|slice| ((slice.path.as_str(), slice.offset), slice.length)).collect();
        let mut relations = BTreeMap::<Relation, BTreeMap<u64, &Slice>>::new();
        for slice in &before.slices {
            if let Some((relation, first)) = files::logged_relation(&slice.path).zip(files::first_block(&slice.path)) {
                relations.entry(relation).or_default().insert(first + slice.offset / PAGE as u64, slice);
            }
        }
        let blocks = each(&Vec::from_iter(relations), |(relation, slices)| {
            self.progress.check()?;
            for (first, slice) in slices {
                let length = lengths.get(&(slice.path.as_str(), slice.offset)).copied().unwrap_or(0);
                let zeros = self.zeros.get(&(slice.path.clone(), slice.offset));
                let is_gone =
                    |page: &usize| *page >= length as usize / PAGE || zeros.is_some_and(|zeros| zeros.contains(page));
                let is_explained =
                    |page: &usize| self.changes.is_some_and(|changes| changes.removes(*relation, first + *page as u64));
                let gone = (0..slice.length as usize / PAGE).filter(is_gone).filter(|page| !is_explained(page));
                if let Some(page) = if_intact(self.first_logged(slice, gone.collect()))?.flatten() {
                    return Ok(Some((*relation, first + page as u64)));
                }
            }
            Ok(None)
        })?;
        let blocks: Vec<_> = blocks.into_iter().flatten().collect();
        let unread_from = if self.changes.is_some() { self.start } else { parent.start };
        Ok((!blocks.is_empty()).then_some(Vanished { parent_start: parent.start, unread_from, blocks }))
    }

    /// The first of these pages of the parent's slice that every member must have had at the start.
    fn first_logged(&self, slice: &Slice, pages: Vec<usize>) -> Result<Option<usize>> {
        let hashes = match &slice.hashes {
            _ if pages.is_empty() => return Ok(None),
            Hashes::Inline(hashes) => hashes.clone(),
            Hashes::Packed(frame) => frame.read(self.archive)?,
        };
        let hashes = hashes.as_chunks::<8>().0;
        let mut last_read = None;
        for page in pages.into_iter().filter(|page| hashes.get(*page).is_some_and(|hash| *hash != self.hash_of_zeros)) {
            let (extent, bit) = (page / (EXTENT / PAGE), page % (EXTENT / PAGE));
            let layers = slice.extents.get(extent).map_or(&[][..], Vec::as_slice);
            let Some(layer) = layers.iter().rfind(|layer| layer.pages >> bit & 1 == 1) else { continue };
            let bytes = match last_read.take() {
                Some((frame, bytes)) if frame == layer.frame => bytes,
                _ => layer.frame.read(self.archive)?,
            };
            let rank = (layer.pages & !(u128::MAX << bit)).count_ones() as usize;
            let changed = last_change(bytes.get(rank * PAGE..).unwrap_or_default());
            if NEVER_LOGGED < changed && changed <= self.start {
                return Ok(Some(page));
            }
            last_read = Some((layer.frame, bytes));
        }
        Ok(None)
    }
}

impl Vanished {
    /// An error unless the WAL up to the backup's end explains every block. WAL that is gone or not understood may explain anything.
    pub fn check(&self, archive: &Archive, catalog: &Catalog, end: Lsn) -> Result<()> {
        let read = |after, upto| Changes::between(archive, catalog, after, upto, &Progress::default());
        let Some(changes) = read(self.unread_from, end)? else {
            tracing::warn!(cluster = %archive.cluster, "tables have lost pages since the last backup, and the WAL that could explain it is not readable");
            return Ok(());
        };
        let mut lost: Vec<_> =
            self.blocks.iter().filter(|(relation, block)| !changes.removes(*relation, *block)).collect();
        if !lost.is_empty()
            && let Some(run) = catalog.runs.iter().find(|run| (run.from..=run.to).contains(&self.parent_start))
            && let after = run.from.max(Lsn(self.parent_start.0.saturating_sub(LATE_REMOVAL_MAX.0)))
            && let Some(earlier) = read(after, self.parent_start)?
        {
            lost.retain(|(relation, _)| !earlier.drops(*relation));
        }
        match lost.into_iter().min() {
            Some((relation, block)) => Err(Error::Lost { path: relation.path(), block: *block }),
            None => Ok(()),
        }
    }
}
