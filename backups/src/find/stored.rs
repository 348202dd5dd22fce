//! Reads the catalogs and the states of transactions from a base backup, or from the delta of a major upgrade.

use super::names::Row;
use super::tuples::{File, read_page};
use crate::base::files::{first_block, logged_relation};
use crate::base_format::manifest::{EXTENT, Hashes, Index, Manifest, Slice, page_runs};
use crate::base_format::pages::PAGE;
use crate::delta::Origin;
use crate::error::{Error, Result};
use crate::repository::Archive;
use crate::wal::extract::{CATALOGS, PARTS, PG_ATTRIBUTE, PG_CLASS};
use crate::wal::file_map::{MAP_FILE, file_of, mapped_catalog, read_map};
use crate::wal::layout::Relation;
use crate::work::each;
use pgstead_types::Bytes;
use std::collections::BTreeMap;

/// A file of `pg_xact` has 32 pages, with two bits for each transaction.
const XIDS_PER_FILE: u32 = 32 * 4 * PAGE as u32;
const COMMITTED: u8 = 1;
/// A search holds them in the memory of the controller. This is enough for a million relations, without their parts.
const CATALOGS_MAX: Bytes = Bytes(512 << 20);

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
    /// The files from a delta, and those of `pg_xact` that have been read.
    held: BTreeMap<String, Vec<u8>>,
}

impl<'a> Stored<'a> {
    pub fn in_backup(archive: &'a Archive, backup: &Manifest) -> Result<Self> {
        Ok(Self { archive, index: backup.contents.read_index(archive)?, held: BTreeMap::new() })
    }

    /// `pg_upgrade` makes new catalogs, so the delta has all of them, under their usual numbers.
    pub fn in_delta(archive: &'a Archive, origin: &Origin) -> Result<Self> {
        let is_catalog = |path: &str| logged_relation(path).is_some_and(|relation| CATALOGS.contains(&relation.file));
        let held = archive.read_in_delta(origin, &|path| path.starts_with("pg_xact/") || is_catalog(path))?;
        let slices = held.iter().map(|(path, bytes)| Slice {
            path: path.clone(),
            offset: 0,
            length: bytes.len() as u64,
            hashes: Hashes::Inline(Vec::new()),
            extents: Vec::new(),
        });
        let index = Index { folders: Vec::new(), slices: slices.collect() };
        Ok(Self { archive, index, held })
    }

    fn read(&self, slice: &Slice) -> Result<Vec<u8>> {
        self.held.get(&slice.path).map_or_else(|| read_slice(self.archive, slice), |bytes| Ok(bytes.clone()))
    }

    pub fn has_committed(&mut self, xid: u32) -> Result<bool> {
        let (path, within) = (format!("pg_xact/{:04X}", xid / XIDS_PER_FILE), xid % XIDS_PER_FILE);
        if !self.held.contains_key(&path) {
            let slice = self.index.slices.iter().find(|slice| slice.path == path);
            let states = slice.map(|slice| self.read(slice)).transpose()?.unwrap_or_default();
            self.held.insert(path.clone(), states);
        }
        Ok(self.held[&path].get(within as usize / 4).is_some_and(|byte| (byte >> (within % 4 * 2)) & 3 == COMMITTED))
    }

    /// `known` has further files, with their catalogs.
    pub fn read_catalogs(&self, major: u16, known: &BTreeMap<Relation, u32>) -> Result<CatalogFiles> {
        let database = |slice: &Slice| logged_relation(&format!("{}0", slice.path.strip_suffix(MAP_FILE)?));
        let maps: Vec<_> =
            self.index.slices.iter().filter_map(|slice| Some((database(slice)?.database, slice))).collect();
        let (mut found, mut moved) = (CatalogFiles::default(), known.clone());
        for (database, map) in each(&maps, |(database, slice)| Ok((*database, self.read(slice)?)))? {
            found.mapped.extend(read_map(database, &map).map(|file| (database, file)));
            moved.extend(file_of(PG_ATTRIBUTE, &map).map(|file| (Relation { database, file }, PG_ATTRIBUTE)));
        }
        let mapped = |relation: Relation| {
            let is_mapped = found.mapped.get(&relation.database) == Some(&relation.file);
            let usual = CATALOGS.contains(&relation.file).then_some(relation.file);
            is_mapped.then(|| mapped_catalog(relation.database)).or(usual)
        };
        found.files = self.read_files(&mapped)?;

        // Dead rows count too: a rewrite may be under way.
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
        let mut wanted: Vec<_> = wanted.collect();
        let size_of = |all: &[(Relation, u32, u64, &Slice)]| {
            Bytes(all.iter().fold(0, |sum, (.., slice)| slice.length.saturating_add(sum)))
        };
        if size_of(&wanted) > CATALOGS_MAX {
            wanted.retain(|(_, catalog, ..)| !PARTS.contains(catalog));
        }
        let size = size_of(&wanted);
        if size > CATALOGS_MAX {
            return Err(Error::Refused(format!(
                "the catalogs in the backup take {size}, and a search reads at most {CATALOGS_MAX}; choose a time with --at"
            )));
        }
        let read = each(&wanted, |(relation, catalog, first, slice)| {
            let pages: Vec<_> = self.read(slice)?.chunks(PAGE).map(read_page).collect();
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
