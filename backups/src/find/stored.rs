//! Reads the catalogs and the states of transactions from a base backup, and nothing else of it.

use super::names::Row;
use super::tuples::{File, read_page};
use crate::base::files::{first_block, logged_relation};
use crate::base_format::manifest::{EXTENT, Index, Manifest, Slice, page_runs};
use crate::base_format::pages::PAGE;
use crate::error::Result;
use crate::repository::Archive;
use crate::wal::extract::{CATALOGS, PG_CLASS};
use crate::wal::file_map::{MAP_FILE, mapped_catalog, read_map};
use crate::wal::layout::Relation;
use crate::work::each;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// A file of `pg_xact` has 32 pages, with two bits for each transaction.
const XIDS_PER_FILE: u32 = 32 * 4 * PAGE as u32;
const COMMITTED: u8 = 1;

/// The files that hold catalogs.
#[derive(Default)]
pub struct CatalogFiles {
    pub files: BTreeMap<Relation, File>,
    /// The file of [`mapped_catalog`], by database.
    pub mapped: BTreeMap<u32, u32>,
}

pub struct Stored<'a> {
    archive: &'a Archive,
    index: Index,
    /// The files of `pg_xact` that have been read.
    states: BTreeMap<u32, Vec<u8>>,
}

impl<'a> Stored<'a> {
    /// Stands for a backup without files.
    pub fn empty(archive: &'a Archive) -> Self {
        Self { archive, index: Index::default(), states: BTreeMap::new() }
    }

    pub fn open(archive: &'a Archive, backup: &Manifest) -> Result<Self> {
        Ok(Self { index: backup.contents.read_index(archive)?, ..Self::empty(archive) })
    }

    pub fn has_committed(&mut self, xid: u32) -> Result<bool> {
        let (number, within) = (xid / XIDS_PER_FILE, xid % XIDS_PER_FILE);
        let states = match self.states.entry(number) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let path = format!("pg_xact/{number:04X}");
                let slice = self.index.slices.iter().find(|slice| slice.path == path);
                unknown.insert(slice.map(|slice| read_slice(self.archive, slice)).transpose()?.unwrap_or_default())
            }
        };
        Ok(states.get(within as usize / 4).is_some_and(|byte| (byte >> (within % 4 * 2)) & 3 == COMMITTED))
    }

    pub fn read_catalogs(&self, major: u16) -> Result<CatalogFiles> {
        let database = |slice: &Slice| logged_relation(&format!("{}0", slice.path.strip_suffix(MAP_FILE)?));
        let maps: Vec<_> =
            self.index.slices.iter().filter_map(|slice| Some((database(slice)?.database, slice))).collect();
        let mut found = CatalogFiles::default();
        for (database, map) in each(&maps, |(database, slice)| Ok((*database, read_slice(self.archive, slice)?)))? {
            found.mapped.extend(read_map(database, &map).map(|file| (database, file)));
        }
        let mapped = |relation: Relation| {
            let is_mapped = found.mapped.get(&relation.database) == Some(&relation.file);
            let usual = CATALOGS.contains(&relation.file).then_some(relation.file);
            is_mapped.then(|| mapped_catalog(relation.database)).or(usual)
        };
        found.files = self.read_files(&mapped)?;

        // Dead rows count too: a rewrite may be under way.
        let mut moved = BTreeMap::<Relation, u32>::new();
        for (relation, file) in found.files.iter().filter(|(_, file)| file.catalog == PG_CLASS) {
            let rows = file.tuples().filter_map(|tuple| Row::parse(relation.database, PG_CLASS, major, &tuple.data));
            moved.extend(rows.filter_map(|(key, row)| row.catalog_file(key)));
        }
        moved.extend(
            found.mapped.iter().map(|(&database, &file)| (Relation { database, file }, mapped_catalog(database))),
        );
        moved.retain(|relation, _| !found.files.contains_key(relation));
        found.files.extend(moved.iter().map(|(relation, catalog)| (*relation, File::new(*catalog))));
        found.files.extend(self.read_files(&|relation| moved.get(&relation).copied())?);
        Ok(found)
    }

    fn read_files(&self, catalog_in: &dyn Fn(Relation) -> Option<u32>) -> Result<BTreeMap<Relation, File>> {
        let wanted = self.index.slices.iter().filter_map(|slice| {
            let relation = logged_relation(&slice.path)?;
            Some((relation, catalog_in(relation)?, first_block(&slice.path)? + slice.offset / PAGE as u64, slice))
        });
        let wanted: Vec<_> = wanted.collect();
        let read = each(&wanted, |(relation, catalog, first, slice)| {
            let pages: Vec<_> = read_slice(self.archive, slice)?.chunks(PAGE).map(read_page).collect();
            Ok((*relation, *catalog, *first as u32, pages))
        })?;
        let mut files = BTreeMap::new();
        for (relation, catalog, first, pages) in read {
            files.entry(relation).or_insert_with(|| File::new(catalog)).pages.extend((first..=u32::MAX).zip(pages));
        }
        Ok(files)
    }
}

fn read_slice(archive: &Archive, slice: &Slice) -> Result<Vec<u8>> {
    let mut bytes = vec![0; slice.length as usize];
    for (extent, layers) in bytes.chunks_mut(EXTENT).zip(&slice.extents) {
        for layer in layers {
            for (number, page) in page_runs(layer.pages).flatten().zip(layer.frame.read(archive)?.chunks(PAGE)) {
                // The file may have shrunk since this layer was written.
                let place = extent.get_mut(number * PAGE..).unwrap_or_default();
                let length = place.len().min(page.len());
                place[..length].copy_from_slice(&page[..length]);
            }
        }
    }
    Ok(bytes)
}
