//! The journal's files: one event per line, in JSON. Every function here blocks.
//!
//! A file has consecutive sequence numbers and is named after the first one. A gap therefore lies between two files, and is filled by
//! adding lines or files, never by rewriting one.

use crate::host::files::ensure_dir;
use pgstead_types::WallTime;
use pgstead_types::record::EventRecord;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// A file is deleted this long after its last write.
pub(super) const KEEP: Duration = Duration::from_secs(90 * 24 * 3600);
/// The end of a file is searched for its last event. Events have a few hundred bytes.
const TAIL_BYTES: u64 = 16 << 10;

#[derive(Clone, Copy)]
struct Limits {
    /// The oldest files are deleted beyond this size.
    total_bytes: u64,
    /// A reader parses one whole file at a time.
    file_bytes: u64,
    /// The journal leaves this much of the file system to the Raft log and to Postgres.
    free_bytes: u64,
}

const LIMITS: Limits = Limits { total_bytes: 256 << 20, file_bytes: 1 << 20, free_bytes: 128 << 20 };

pub(super) struct Journal {
    directory: PathBuf,
    limits: Limits,
    /// The files, in order. `None` until they are listed, and again after an error.
    segments: Mutex<Option<Vec<Segment>>>,
    failing: AtomicBool,
}

/// One file of the journal.
#[derive(Clone, Debug)]
struct Segment {
    sequences: Range<u64>,
    /// The length up to the end of the last complete line. The next write overwrites a torn line.
    bytes: u64,
    written: WallTime,
}

impl Journal {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory, limits: LIMITS, segments: Mutex::default(), failing: AtomicBool::new(false) }
    }

    pub(super) fn is_failing(&self) -> bool {
        self.failing.load(Ordering::Relaxed)
    }

    pub(super) fn set_failing(&self, is_failing: bool) {
        self.failing.store(is_failing, Ordering::Relaxed);
    }

    fn path(&self, first: u64) -> PathBuf {
        self.directory.join(format!("{first:020}.jsonl"))
    }

    fn with_segments<T>(&self, work: impl FnOnce(&mut Vec<Segment>) -> io::Result<T>) -> io::Result<T> {
        let mut held = self.segments.lock().unwrap_or_else(PoisonError::into_inner);
        let mut segments = held.take().map_or_else(|| self.list(), Ok)?;
        // After an error, the list may differ from the disk, so the next call reads it again.
        let result = work(&mut segments)?;
        *held = Some(segments);
        Ok(result)
    }

    fn list(&self) -> io::Result<Vec<Segment>> {
        ensure_dir(&self.directory, 0o700)?;
        let mut segments = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            let first = path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok());
            if let Some(first) = first.filter(|first| path == self.path(*first)) {
                segments.extend(Segment::of(&path, first)?);
            }
        }
        segments.sort_by_key(|segment| segment.sequences.start);
        Ok(segments)
    }

    /// Writes and syncs the events that the journal lacks. They must be in order.
    pub(super) fn add<'a>(&self, events: impl Iterator<Item = &'a EventRecord>, now: WallTime) -> io::Result<()> {
        self.with_segments(|segments| {
            // The lines for one file, with that file's index.
            let (mut lines, mut target) = (Vec::new(), 0);
            for event in events {
                let after = segments.partition_point(|segment| segment.sequences.start <= event.sequence);
                let before = after.checked_sub(1).map(|index| &segments[index]);
                if before.is_some_and(|segment| segment.sequences.contains(&event.sequence)) {
                    continue;
                }
                // A file takes one day's events, so that it expires with them.
                let continues = before.is_some_and(|segment| {
                    let is_today = day_of(segment.written) == day_of(now);
                    segment.sequences.end == event.sequence && segment.bytes < self.limits.file_bytes && is_today
                });
                let index = if continues { after - 1 } else { after };
                if !lines.is_empty() && (!continues || index != target) {
                    self.append(&segments[target], &std::mem::take(&mut lines))?;
                }
                if !continues {
                    segments
                        .insert(index, Segment { sequences: event.sequence..event.sequence, bytes: 0, written: now });
                }
                let mut line = serde_json::to_vec(event)?;
                line.push(b'\n');
                let segment = &mut segments[index];
                segment.sequences.end += 1;
                segment.bytes += line.len() as u64;
                segment.written = now;
                lines.append(&mut line);
                target = index;
            }
            if lines.is_empty() { Ok(()) } else { self.append(&segments[target], &lines) }
        })
    }

    /// Writes the last lines of a file. `segment` includes them already.
    fn append(&self, segment: &Segment, lines: &[u8]) -> io::Result<()> {
        let space = rustix::fs::statvfs(&self.directory)?;
        if space.f_bavail.saturating_mul(space.f_frsize) < self.limits.free_bytes {
            let why =
                format!("less than {} MB are free for {}", self.limits.free_bytes >> 20, self.directory.display());
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
        }
        let (offset, path) = (segment.bytes - lines.len() as u64, self.path(segment.sequences.start));
        let file = OpenOptions::new().write(true).create(offset == 0).truncate(false).mode(0o600).open(&path)?;
        if file.metadata()?.len() < offset {
            return Err(io::Error::other(format!("another program has shortened {}", path.display())));
        }
        file.set_len(offset)?;
        file.write_all_at(lines, offset)?;
        file.sync_data()?;
        if offset == 0 { File::open(&self.directory)?.sync_all() } else { Ok(()) }
    }

    /// Deletes the oldest files while they are too old or the journal is too large. Events from `keep_from` on are still in the record, and
    /// stay.
    pub(super) fn expire(&self, now: WallTime, keep_from: u64) -> io::Result<()> {
        self.with_segments(|segments| {
            let mut total: u64 = segments.iter().map(|segment| segment.bytes).sum();
            while let Some(oldest) = segments.first()
                && oldest.sequences.end <= keep_from
                && (total > self.limits.total_bytes || oldest.written.plus(KEEP) < now)
            {
                fs::remove_file(self.path(oldest.sequences.start))?;
                total -= segments.remove(0).bytes;
            }
            Ok(())
        })
    }

    /// The missing sequence numbers that are worth fetching. A nearly full journal has deleted its oldest events itself.
    pub(super) fn gaps(&self) -> io::Result<Vec<Range<u64>>> {
        self.with_segments(|segments| {
            let has_room = segments.iter().map(|segment| segment.bytes).sum::<u64>() < self.limits.total_bytes / 4 * 3;
            let leading = segments.first().filter(|_| has_room).map(|first| 0..first.sequences.start);
            let inner = segments.windows(2).map(|pair| pair[0].sequences.end..pair[1].sequences.start);
            Ok(leading.into_iter().chain(inner).filter(|gap| !gap.is_empty()).collect())
        })
    }

    /// The wanted events of the first file that has any. Damaged lines are left out, so readers see them as a gap.
    /// With `since`, reading starts at the last file that is older, so that the reader can tell whether the journal reaches back that far.
    pub(super) fn read(&self, wanted: Range<u64>, since: Option<WallTime>) -> io::Result<Vec<EventRecord>> {
        let segments = self.with_segments(|segments| Ok(segments.clone()))?;
        // An event has the time of the node that proposed it. A day covers the difference between the clocks.
        let is_older = |segment: &&Segment| since.is_some_and(|since| segment.written.plus(DAY) < since);
        let skipped = segments.iter().take_while(is_older).count().saturating_sub(1);
        let overlaps =
            |segment: &&Segment| segment.sequences.end > wanted.start && segment.sequences.start < wanted.end;
        self.read_first(segments[skipped..].iter().filter(overlaps), &wanted)
    }

    /// The events before this sequence number in the last file that has any.
    pub(super) fn read_before(&self, before: u64) -> io::Result<Vec<EventRecord>> {
        let segments = self.with_segments(|segments| Ok(segments.clone()))?;
        self.read_first(segments.iter().rev().filter(|segment| segment.sequences.start < before), &(0..before))
    }

    fn read_first<'a>(
        &self,
        segments: impl Iterator<Item = &'a Segment>,
        wanted: &Range<u64>,
    ) -> io::Result<Vec<EventRecord>> {
        for segment in segments {
            let text = match fs::read(self.path(segment.sequences.start)) {
                // The file has expired meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                text => text?,
            };
            let events = text.split_inclusive(|byte| *byte == b'\n').filter_map(parse_line);
            let events: Vec<EventRecord> = events.filter(|event| wanted.contains(&event.sequence)).collect();
            if !events.is_empty() {
                return Ok(events);
            }
        }
        Ok(Vec::new())
    }
}

impl Segment {
    /// Returns `None` if the file has no complete event.
    fn of(path: &Path, first: u64) -> io::Result<Option<Self>> {
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        for start in [metadata.len().saturating_sub(TAIL_BYTES), 0] {
            let mut tail = vec![0; (metadata.len() - start) as usize];
            file.read_exact_at(&mut tail, start)?;
            let mut bytes = metadata.len();
            for line in tail.split_inclusive(|byte| *byte == b'\n').rev() {
                if let Some(last) = parse_line(line).filter(|last| last.sequence >= first) {
                    let written = WallTime(metadata.mtime().saturating_mul(1000));
                    return Ok(Some(Self { sequences: first..last.sequence.saturating_add(1), bytes, written }));
                }
                bytes -= line.len() as u64;
            }
        }
        Ok(None)
    }
}

fn parse_line(line: &[u8]) -> Option<EventRecord> {
    serde_json::from_slice(line.strip_suffix(b"\n")?).ok()
}

fn day_of(time: WallTime) -> i64 {
    time.0.div_euclid(DAY.as_millis() as i64)
}

#[cfg(test)]
mod tests;
