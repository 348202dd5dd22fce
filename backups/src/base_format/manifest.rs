//! What a backup consists of. A manifest names every pack that it needs, so no backup depends on another one.

use super::pack::{Frame, Packs};
use super::pages::PAGE;
use crate::error::{Error, Result};
use crate::repository::{Archive, json};
use crate::seal::base64_text;
use crate::wal::touched::Relation;
use pgstead_types::Processor;
use pgstead_types::backups::Moment;
use pgstead_types::{BackupId, Bytes, Lsn, MemberId, Position};
use serde::{Deserialize, Serialize};

/// Pages that are compressed together; one bit of a `u128` for each.
pub const EXTENT: usize = 128 * PAGE;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Manifest {
    pub id: BackupId,
    /// The member whose files were read.
    pub member: MemberId,
    /// By the leader's clock, which also stamps the commits.
    pub begun: Moment,
    pub finished: Moment,
    /// Replay begins here.
    pub start: Lsn,
    /// No restore stops before this: until here the files are not consistent.
    pub end: Position,
    pub postgres_major: u16,
    #[serde(default, skip_serializing_if = "Processor::is_default")]
    pub processor: Processor,
    /// The cluster's spec. It stays JSON, so that a field of a later build cannot make the backup unreadable.
    pub spec: serde_json::Value,
    /// The files `backup_label` and `global/pg_control`.
    pub label: String,
    #[serde(with = "base64_text")]
    pub control: Vec<u8>,
    pub contents: Contents,
}

impl Manifest {
    pub(crate) fn name(id: BackupId) -> String {
        format!("backups/{id}")
    }

    /// The name of the mark of a backup that is kept. Version 0.2.0 takes it for a manifest that it cannot read, and then
    /// deletes nothing.
    pub(crate) fn mark(id: BackupId) -> String {
        format!("backups/{id}-kept")
    }

    pub(crate) fn parse_mark(name: &str) -> Option<BackupId> {
        name.strip_prefix("backups/")?.strip_suffix("-kept")?.parse().ok()
    }

    /// The content of a mark: the stored manifest, with the key `kept` in place of `id`.
    pub(crate) fn as_mark(archive: &Archive, id: BackupId) -> Result<Vec<u8>> {
        with_key_renamed(archive, &Self::name(id), ["id", "kept"])
    }

    /// The stored manifest, from the copy in its mark.
    pub(crate) fn out_of_mark(archive: &Archive, id: BackupId) -> Result<Vec<u8>> {
        with_key_renamed(archive, &Self::mark(id), ["kept", "id"])
    }
}

fn with_key_renamed(archive: &Archive, name: &str, [old, new]: [&str; 2]) -> Result<Vec<u8>> {
    let mut stored: serde_json::Value = archive.get_json(name)?;
    let value = stored.as_object_mut().and_then(|fields| fields.remove(old));
    stored[new] = value.ok_or_else(|| Error::damaged(&archive.path(name), format!("it has no {old}")))?;
    Ok(json(&stored))
}

/// The files of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Contents {
    pub(crate) index: Frame,
    pub(crate) packs: Packs,
    /// Of the files.
    pub size: Bytes,
    /// What this backup has added to the repository.
    pub written: Bytes,
    /// The part of the files that was taken over without being read.
    #[serde(default)]
    pub spared: Bytes,
    /// The backups since the last one that has read every page, with this one.
    #[serde(default)]
    pub(crate) sparing: u32,
    /// A page that has changed although the WAL does not name it. Later backups inherit this, and read every page.
    #[serde(default)]
    pub unlogged_change: Option<String>,
    /// A visibility map with a wrong checksum. The backup has zeros in place of that page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub torn_map: Option<String>,
    /// The member's pages had no checksums. A backup of pages with checksums takes none of them over unread.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lacks_checksums: bool,
    /// From the copy to the publication, which checks it. No stored manifest has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) vanished: Option<Vanished>,
}

/// Pages of the last backup that a copy has not found. The WAL before `unread_from` does not explain that.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Vanished {
    pub parent_start: Lsn,
    pub unread_from: Lsn,
    /// The first such block of each relation. A record that explains it also explains all later blocks.
    pub blocks: Vec<(Relation, u64)>,
}

impl Contents {
    /// Lets the backup be published although the member has lost pages.
    pub fn accept_lost_pages(&mut self) {
        self.vanished = None;
    }

    pub(crate) fn read_index(&self, archive: &Archive) -> Result<Index> {
        serde_json::from_slice(&self.index.read(archive)?)
            .map_err(|error| Error::damaged(&self.index.pack.name(), error))
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Index {
    /// Parents come first.
    pub folders: Vec<String>,
    pub slices: Vec<Slice>,
}

/// A part of a file that one thread reads. Offset and length are in bytes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Slice {
    pub path: String,
    pub offset: u64,
    pub length: u64,
    pub hashes: Hashes,
    /// The layers of each extent, oldest first. A page is that of the last layer that has it.
    pub extents: Vec<Vec<Layer>>,
}

/// Eight bytes for each page of a slice. Only the next backup reads them.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hashes {
    Inline(#[serde(with = "base64_text")] Vec<u8>),
    Packed(Frame),
}

/// Some pages of an extent, one after the other.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Layer {
    pub frame: Frame,
    /// The lowest bit stands for the first page.
    pub pages: u128,
}

impl Slice {
    pub fn frames(&self) -> impl Iterator<Item = Frame> {
        let hashes = if let Hashes::Packed(frame) = self.hashes { Some(frame) } else { None };
        self.extents.iter().flatten().map(|layer| layer.frame).chain(hashes)
    }
}

/// Every page of an extent of so many bytes.
pub fn all_pages(bytes: usize) -> u128 {
    u128::MAX.unbounded_shr(128 - bytes.min(EXTENT).div_ceil(PAGE) as u32)
}

/// The ranges of page numbers whose bits are set.
pub fn page_runs(mut pages: u128) -> impl Iterator<Item = std::ops::Range<usize>> {
    std::iter::from_fn(move || {
        let first = pages.trailing_zeros();
        let end = first + pages.checked_shr(first)?.trailing_ones();
        pages &= u128::MAX.unbounded_shl(end);
        Some(first as usize..end as usize)
    })
}
