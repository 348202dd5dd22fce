//! What the copy has shown of an accident, stored in its data directory. A load can so be repeated without another replay.

use super::tables::Table;
use crate::atomic_files::{self, Survives};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::table_recovery::dump::Entry;
use crate::instance::table_recovery::large_objects::LargeObjects;
use crate::instance::table_recovery::rows::Relation;
use crate::instance::table_recovery::session::{Result, obstacle};
use crate::instance::{InstanceConfig, InstanceError};
use pgstead_nofollow as fs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

const READING: &str = "pgstead.accident";
const ROWS: &str = "pgstead.rows";

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Reading {
    /// Of the first transaction.
    pub xid: u32,
    /// The database's encoding, which the rows have.
    pub encoding: String,
    /// The definitions before the first transaction, and after the last.
    pub before: Vec<Entry>,
    pub after: Vec<Entry>,
    /// The keys of the entries whose parts are listed too.
    pub defined: BTreeSet<String>,
    /// The touched tables before the first transaction.
    pub tables: Vec<Table>,
    pub materialized_views: Vec<Relation>,
    /// In the order of the transactions.
    pub images: Vec<Image>,
    pub sequences: Vec<Sequence>,
    /// The id of each transaction, and the relations that it has changed.
    pub transactions: Vec<(u32, Vec<String>)>,
    /// The tables in which other transactions have deleted or updated rows between those.
    pub written_beside: Vec<String>,
    /// The unlogged tables that have lost their rows.
    pub unlogged: BTreeSet<String>,
    pub removed_objects: LargeObjects,
    /// The large objects that the accident has created.
    pub added_objects: Vec<u32>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Sequence {
    pub name: String,
    pub last_value: i64,
    pub is_called: bool,
    /// It has lost its file. Otherwise it only belongs to a changed table, and `setval` may have reset it.
    pub is_replaced: bool,
}

/// Rows of a table just before one commit, or just after it. The two images of a step agree on all rows that it has not changed.
#[derive(Serialize, Deserialize)]
pub(super) struct Image {
    pub table: Table,
    pub step: usize,
    pub is_old: bool,
    /// The text of `COPY`, after three columns: `step`, `is_old`, and a text that the two versions of an updated row share.
    pub chunks: Vec<Chunk>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Chunk {
    offset: u64,
    stored_bytes: usize,
    pub bytes: usize,
}

impl Reading {
    pub async fn save(self, config: &InstanceConfig) -> Result {
        let (path, owner) = (config.data_dir.join(READING), config.owner());
        on_disk("write", &path.clone(), move || atomic_files::replace_json(&path, &self, owner, Survives::Processes))
            .await
    }

    pub async fn load(config: &InstanceConfig) -> Result<Self> {
        let path = config.data_dir.join(READING);
        let reading = on_disk("read", &path.clone(), move || atomic_files::read_json(&path)).await?;
        reading.ok_or_else(|| obstacle("the temporary copy has not been read".into()))
    }
}

/// The file with the compressed rows.
pub(super) struct Spool {
    path: PathBuf,
    file: Arc<fs::File>,
    length: u64,
}

impl Spool {
    pub fn create(config: &InstanceConfig) -> Result<Self> {
        let path = config.data_dir.join(ROWS);
        let file = fs::create_new(&path).and_then(|file| atomic_files::give_to(&file, config.owner()).map(|()| file));
        Ok(Self { file: Arc::new(file.map_err(InstanceError::file("create", &path))?), path, length: 0 })
    }

    pub fn open(config: &InstanceConfig) -> Result<Self> {
        let path = config.data_dir.join(ROWS);
        let file = atomic_files::open_plain(&path).map_err(InstanceError::file("open", &path))?;
        Ok(Self { path, file: Arc::new(file), length: 0 })
    }

    pub async fn append(&mut self, rows: Vec<u8>) -> Result<Chunk> {
        let (file, offset) = (Arc::clone(&self.file), self.length);
        let chunk = on_disk("write", &self.path, move || {
            let stored = zstd::bulk::compress(&rows, 1)?;
            file.write_all_at(&stored, offset).map(|()| Chunk { offset, stored_bytes: stored.len(), bytes: rows.len() })
        })
        .await?;
        self.length += chunk.stored_bytes as u64;
        Ok(chunk)
    }

    pub async fn read(&self, chunk: Chunk) -> Result<Vec<u8>> {
        let file = Arc::clone(&self.file);
        on_disk("read", &self.path, move || {
            let mut stored = vec![0; chunk.stored_bytes];
            file.read_exact_at(&mut stored, chunk.offset)?;
            zstd::bulk::decompress(&stored, chunk.bytes)
        })
        .await
    }
}
