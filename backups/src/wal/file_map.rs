//! `pg_filenode.map`, which names the files of `pg_class` and `pg_database`. The WAL has a copy of each new version.

use super::extract::{PG_CLASS, PG_DATABASE};
use super::layout::{Fields, Relation, number_at};
use pgstead_nofollow::Files;
use std::collections::BTreeSet;
use std::path::Path;

pub const MAP_FILE: &str = "pg_filenode.map";
const MAP_MAGIC: u32 = 0x0059_2717;
const MAP_BYTES_MAX: usize = 524;
/// A sender reads the maps of so many databases.
const DATABASES_MAX: usize = 1000;

/// The catalog whose file is in `pg_filenode.map`.
pub fn mapped_catalog(database: u32) -> u32 {
    if database == 0 { PG_DATABASE } else { PG_CLASS }
}

/// The file of [`mapped_catalog`], from the contents of `pg_filenode.map` (Postgres' `relmapper.c`).
pub fn read_map(database: u32, map: &[u8]) -> Option<u32> {
    file_of(mapped_catalog(database), map)
}

pub fn file_of(catalog: u32, map: &[u8]) -> Option<u32> {
    let mut fields = Fields(map);
    fields.number().filter(|magic| *magic == MAP_MAGIC)?;
    number_at(fields.list(8)?.chunks(8).find(|pair| number_at(pair, 0) == Some(catalog))?, 4)
}

/// The mapped catalogs of a data directory that `VACUUM FULL` has moved. One that is left out only makes a search slower.
pub fn find_moved(files: &dyn Files, data: &Path) -> BTreeSet<Relation> {
    let folders = files.list(&data.join("base")).unwrap_or_default();
    let databases = folders.iter().filter_map(|(name, _)| name.to_str()?.parse::<u32>().ok()).take(DATABASES_MAX);
    let moved = |database: u32| {
        let (path, mut map) = (data.join(Relation { database, file: 0 }.path()), [0; MAP_BYTES_MAX]);
        files.open(&path.with_file_name(MAP_FILE)).ok()?.fill(&mut map, 0).ok()?;
        read_map(database, &map)
            .filter(|file| *file != mapped_catalog(database))
            .map(|file| Relation { database, file })
    };
    databases.chain([0]).filter_map(moved).collect()
}
