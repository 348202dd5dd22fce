//! Copies WAL segments from another member into the `pg_wal` of a stopped Postgres.
//!
//! On one timeline, the shorter of two WALs is a prefix of the longer one. Segments are replaced atomically and in order, so an interrupted
//! copy still leaves a valid prefix.

use super::timelines;
use crate::atomic_files::{self, Survives, open_plain};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::handle::processes::postgres_processes;
use crate::instance::{Instance, InstanceError};
use pgstead_types::{Bytes, Lsn, Position};
use serde::{Deserialize, Serialize};
use std::io::{self, Read};
use std::path::Path;

/// The space that must stay free after the segments are fetched, because the first checkpoint also writes WAL.
const ROOM_LEFT: u64 = 64 << 20;
/// How many bytes before its end the local WAL must share with a fetched segment. WAL of another history differs in any few records.
const COMPARED_BYTES: usize = 256;

/// A WAL segment, with a file name such as `000000030000000100000002`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Segment {
    pub name: String,
    begin: Lsn,
    bytes: u64,
    /// It is older than all WAL that Postgres uses, so Postgres may run while it is installed.
    #[serde(default)]
    is_old: bool,
}

impl Segment {
    pub(crate) fn old(name: String, number: u64, bytes: u64) -> Self {
        Self { name, begin: Lsn(number * bytes), bytes, is_old: true }
    }
}

/// The fields of a segment's first page header that identify its position and its cluster, in this machine's byte order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct FirstPage {
    begin: Lsn,
    system: u64,
    segment_bytes: u32,
}

impl FirstPage {
    /// Parses `XLogLongPageHeaderData`. The page address is at offset 8, the system identifier at 24, and the segment size at 32.
    fn read(bytes: &[u8]) -> Option<Self> {
        let long = |at: usize| Some(u64::from_ne_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
        let segment_bytes = u32::from_ne_bytes(bytes.get(32..36)?.try_into().ok()?);
        Some(Self { begin: Lsn(long(8)?), system: long(24)?, segment_bytes })
    }
}

impl Instance {
    /// Lists the WAL segments that this member needs to get from its own end of WAL (`own`) to `upto`, all on the timeline of `upto`. The
    /// first is the segment that contains `own`.
    pub async fn segments_between(&self, own: Lsn, upto: Position) -> Result<Vec<Segment>, InstanceError> {
        let bytes = self.control_data().await?.segment_bytes;
        Ok(timelines::segment_numbers(own, upto.lsn, bytes)
            .map(|number| Segment {
                name: timelines::segment_name(upto.timeline, number, bytes),
                begin: Lsn(number * bytes),
                bytes,
                is_old: false,
            })
            .collect())
    }

    /// Reads a segment from `pg_wal`, to send it to another member.
    pub async fn read_segment(&self, name: &str) -> Result<Vec<u8>, InstanceError> {
        if !timelines::is_segment_name(name) {
            let why = "that is not a WAL segment name; expected 24 hexadecimal digits".to_string();
            return Err(InstanceError::SegmentRefused { segment: format!("{name:?}"), why });
        }
        let path = self.config().pg_wal().join(name);
        on_disk("read", &path.clone(), move || {
            let mut bytes = Vec::new();
            // The daemon may run as root, so it must not follow a symlink that Postgres' OS user has placed in `pg_wal`.
            open_plain(&path)?.take(1 << 30).read_to_end(&mut bytes)?;
            Ok(bytes)
        })
        .await
    }

    /// Fails unless the WAL's file system has space for these segments.
    pub async fn has_room_for(&self, segments: &[Segment]) -> Result<(), InstanceError> {
        let pg_wal = self.config().pg_wal();
        let needed = segments.iter().map(|segment| segment.bytes).sum::<u64>().saturating_add(ROOM_LEFT);
        on_disk("store the fetched WAL in", &pg_wal.clone(), move || {
            let free = atomic_files::free_for_postgres(&pg_wal)?;
            let why = || format!("{free} are free and {} are needed; free some space on this disk", Bytes(needed));
            if free.0 < needed { Err(io::Error::other(why())) } else { Ok(()) }
        })
        .await
    }

    /// Durably writes a fetched segment into `pg_wal`. The local WAL stays up to its end `own`, because the source may be damaged
    /// there. The last bytes before `own` must match.
    /// Postgres must be stopped, unless the segment is an old one for the archive.
    pub async fn install_segment(&self, segment: &Segment, mut bytes: Vec<u8>, own: Lsn) -> Result<(), InstanceError> {
        if !segment.is_old
            && (self.guard_status().await?.is_some_and(|status| !status.tree_empty)
                || !postgres_processes(&self.config())?.is_empty())
        {
            return Err(InstanceError::StillRunning);
        }
        let config = self.config();
        let system = self.control_data().await?.system_identifier;
        let first = FirstPage::read(&bytes);
        let expected = FirstPage {
            begin: segment.begin,
            system: system.parse().unwrap_or_default(),
            segment_bytes: u32::try_from(segment.bytes).unwrap_or_default(),
        };
        if bytes.len() as u64 != segment.bytes || first != Some(expected) {
            let why = format!("{} bytes, {first:?}; expected {} bytes, {expected:?}", bytes.len(), segment.bytes);
            return Err(InstanceError::SegmentRefused { segment: segment.name.clone(), why });
        }
        let path = config.pg_wal().join(&segment.name);
        let held = own.0.saturating_sub(segment.begin.0).min(segment.bytes) as usize;
        let owner = config.owner();
        let same = on_disk("write", &path.clone(), move || {
            if held > 0 && !take_local_start(&path, &mut bytes[..held])? {
                return Ok(false);
            }
            atomic_files::replace(&path, &bytes, owner, Survives::PowerLoss).map(|()| true)
        })
        .await?;
        if same {
            return Ok(());
        }
        let why = format!("it does not match the local WAL up to {own}");
        Err(InstanceError::SegmentRefused { segment: segment.name.clone(), why })
    }
}

/// Replaces `bytes` with the start of the local segment. Returns whether both end alike.
fn take_local_start(path: &Path, bytes: &mut [u8]) -> io::Result<bool> {
    let compared = bytes.len().saturating_sub(COMPARED_BYTES);
    let fetched = bytes[compared..].to_vec();
    match open_plain(path)?.read_exact(bytes) {
        Ok(()) => Ok(bytes[compared..] == fetched),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_page_identifies_the_segment() {
        let mut bytes = vec![0u8; 64];
        bytes[8..16].copy_from_slice(&0x0300_0000u64.to_ne_bytes());
        bytes[24..32].copy_from_slice(&7u64.to_ne_bytes());
        bytes[32..36].copy_from_slice(&(16u32 << 20).to_ne_bytes());
        let expected = FirstPage { begin: Lsn(0x0300_0000), system: 7, segment_bytes: 16 << 20 };
        assert_eq!(FirstPage::read(&bytes), Some(expected));
        assert_eq!(FirstPage::read(&bytes[..35]), None);
    }
}
