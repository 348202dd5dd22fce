//! Reads a file that Postgres may be writing.

use super::files;
use crate::base_format::pages::{PAGE, is_intact};
use crate::error::{Error, Result};
use crate::wal::touched::Relation;
use crate::work::Progress;
use pgstead_nofollow::OpenFile;
use std::time::Duration;

/// A page that Postgres is writing can be read half old and half new. It is read again so often, with this pause.
const TORN_READS_MAX: usize = 300;
/// Zeros are always a valid page of a visibility map, so a backup gives up on one sooner.
const MAP_READS_MAX: usize = 10;
const TORN_PAUSE: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Checked {
    Intact,
    ReadAgain,
    /// A crash can tear a page of the visibility map, because Postgres clears its bits without a page image in the WAL. Postgres reads
    /// such a page as zeros, and leaves it on the disk (`visibilitymap.c`).
    ZeroedMap,
}

pub struct Source<'a> {
    file: Box<dyn OpenFile>,
    pub path: &'a str,
    first_block: Option<u64>,
    lacks_checksums: bool,
}

impl<'a> Source<'a> {
    pub fn new(file: Box<dyn OpenFile>, path: &'a str, lacks_checksums: bool) -> Self {
        Self { file, path, first_block: files::first_block(path), lacks_checksums }
    }

    /// The relation and the block at this offset, if the WAL names every change there.
    pub fn logged_as(&self, offset: u64) -> Option<(Relation, u64)> {
        Some((files::logged_relation(self.path)?, self.first_block? + offset / PAGE as u64))
    }

    /// What was truncated meanwhile reads as zeros; replay truncates it too.
    pub fn read(&self, into: &mut [u8], offset: u64) -> Result<()> {
        let filled = self.file.fill(into, offset).map_err(Error::file("read", self.path.as_ref()))?;
        into[filled..].fill(0);
        Ok(())
    }

    /// Reads a page again until its checksum is right. Without checksums a torn page stays, and replay overwrites it.
    pub fn ensure_intact(&self, page: &mut [u8], offset: u64, progress: &Progress) -> Result<Checked> {
        let Some(block) = self.first_block.filter(|_| !self.lacks_checksums).map(|first| first + offset / PAGE as u64)
        else {
            return Ok(Checked::Intact);
        };
        for again in 0..TORN_READS_MAX {
            if is_intact(page, block) {
                return Ok(if again == 0 { Checked::Intact } else { Checked::ReadAgain });
            }
            if again == MAP_READS_MAX && files::is_visibility_map(self.path) {
                page.fill(0);
                return Ok(Checked::ZeroedMap);
            }
            progress.pause(TORN_PAUSE);
            progress.check()?;
            self.read(page, offset)?;
        }
        Err(Error::Corrupt { path: self.path.to_string(), block })
    }
}
