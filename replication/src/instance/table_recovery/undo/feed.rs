//! Holds back the end of a restored directory's WAL, and gives it to a running standby piece by piece. The standby takes the zeros
//! after each piece for the end of the WAL, and waits there.

use crate::instance::InstanceConfig;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::table_recovery::session::Result;
use pgstead_nofollow as fs;
use pgstead_types::Lsn;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};

pub(super) struct Feed {
    /// The segments that reach beyond `fed`, each with its range.
    segments: Vec<(PathBuf, Range<u64>)>,
    fed: Lsn,
}

fn withheld(segment: &Path) -> PathBuf {
    segment.with_extension("withheld")
}

/// Copies the part of `wal` that lies in the segment.
fn give(segment: &Path, range: &Range<u64>, wal: &Range<u64>) -> io::Result<()> {
    let part = wal.start.max(range.start)..wal.end.min(range.end);
    if part.is_empty() {
        return Ok(());
    }
    let (mut from, mut to) = (fs::open(withheld(segment))?, fs::open_to_write(segment)?);
    from.seek(SeekFrom::Start(part.start - range.start))?;
    to.seek(SeekFrom::Start(part.start - range.start))?;
    io::copy(&mut from.take(part.end - part.start), &mut to).map(drop)
}

impl Feed {
    /// Postgres must not run yet.
    pub async fn withhold(config: &InstanceConfig, from: Lsn, segment_bytes: u64) -> Result<Self> {
        let (pg_wal, owner) = (config.pg_wal(), config.owner());
        on_disk("hold back the WAL in", &pg_wal.clone(), move || {
            let mut segments = Vec::new();
            for entry in fs::read_dir(&pg_wal)?.collect::<io::Result<Vec<_>>>()? {
                let name = entry.file_name().to_string_lossy().into_owned();
                let part = |at: usize| u64::from_str_radix(name.get(at..at + 8).filter(|_| name.len() == 24)?, 16).ok();
                let Some(start) = part(8).zip(part(16)).map(|(high, low)| (high << 32) + low * segment_bytes) else {
                    continue;
                };
                let (segment, range) = (entry.path(), start..start + segment_bytes);
                if from.0 < range.end {
                    fs::rename(&segment, withheld(&segment))?;
                    let empty = fs::create_new(&segment)?;
                    empty.set_len(segment_bytes)?;
                    crate::atomic_files::give_to(&empty, owner)?;
                    give(&segment, &range, &(0..from.0))?;
                    segments.push((segment, range));
                }
            }
            Ok(Self { segments, fed: from })
        })
        .await
    }

    pub async fn give_until(&mut self, end: Lsn) -> Result {
        let wal = self.fed.0..end.0;
        self.segments.retain(|(_, range)| wal.start < range.end);
        for (segment, range) in self.segments.iter().filter(|(_, range)| range.start < wal.end) {
            let (path, range, wal) = (segment.clone(), range.clone(), wal.clone());
            on_disk("write", segment, move || give(&path, &range, &wal)).await?;
        }
        self.fed = self.fed.max(end);
        Ok(())
    }
}
