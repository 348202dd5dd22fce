//! Notes in a restored data directory that it is not a whole backup, and what the replay must mind therefore.

use super::folder::Folder;
use crate::error::{Error, Result};
use crate::repository::json;
use crate::work::Progress;
use pgstead_types::{Lsn, Position};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::{BufReader, ErrorKind};
use std::path::Path;

const FILE: &str = "pgstead.shortcut";

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shortcut {
    /// These files have their size, and none of the backup's pages.
    Partial { left_out: BTreeSet<String> },
    /// The files are a snapshot's. The replay runs from `start` to `stop`, which may lie behind the planned stop.
    Snapshot { start: Lsn, stop: Position },
}

impl Shortcut {
    /// A note that cannot be read is an error: a partial copy must not pass for a whole one.
    pub fn find(folder: &Path) -> Result<Option<Self>> {
        let path = folder.join(FILE);
        match pgstead_nofollow::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            opened => opened
                .and_then(|file| Ok(serde_json::from_reader(BufReader::new(file))?))
                .map_err(Error::file("read", &path)),
        }
    }

    pub(super) fn save(note: Option<&Self>, folder: &Folder<'_>) -> Result<()> {
        match note {
            Some(note) => folder.put(FILE, &json(note)),
            None => folder.remove(FILE),
        }
    }

    /// Call it after the replay. Postgres would read a file that was left out as an empty table, so it loses the right to open it.
    pub fn finish(&self, folder: &Path, progress: &Progress) -> Result<()> {
        let folder = Folder::lock(folder, progress)?;
        match self {
            Self::Partial { left_out } => left_out.iter().try_for_each(|path| folder.forbid(path)),
            // Backups and snapshots of the new cluster must not inherit the note.
            Self::Snapshot { .. } => Self::save(None, &folder),
        }
    }
}
