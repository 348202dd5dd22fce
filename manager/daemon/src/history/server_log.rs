//! Reads pages of a member's server log: `postgres.log.1` and `postgres.log` as one text. Postgres' user owns both.
//!
//! The guard rotates by copying and truncating, so neither a name nor an inode identifies a file's content. A position therefore holds a
//! checksum of the file's first line, and an offset. It stays valid through one rotation, and below 2^53.

use super::log_lines::{self, LINE_BYTES_MAX};
use super::ring::checksum;
use pgstead_api::history::messages::{LINES_MAX, LogLine, LogPage, LogPart};
use pgstead_types::WallTime;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The older file comes first.
pub const FILES: [&str; 2] = ["postgres.log.1", "postgres.log"];

const OFFSET_BITS: u32 = 34;
const BLOCK_BYTES: u64 = 16 << 10;
/// Enough for the word `password` and the blank lines after it, and for the message of a wait for WAL.
const LOOK_BACK_BYTES: u64 = 256;
/// The most that one search reads of a file. A file is normally rotated at a quarter of this.
const SCAN_BYTES_MAX: u64 = 64 << 20;

/// Only the positions in one file have an order.
pub fn is_same_file(position: u64, other: u64) -> bool {
    position >> OFFSET_BITS == other >> OFFSET_BITS
}

struct Segment {
    file: File,
    /// The position of its first byte.
    base: u64,
    length: u64,
}

/// How a read treats consecutive lines of a wait for WAL.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Waits {
    All,
    FirstOnly,
    /// The read begins inside such lines, and its reader has the first one.
    FirstIsKnown,
}

impl Segment {
    /// `None` if the file is missing, or its first line is still being written.
    fn open(path: &Path) -> io::Result<Option<Self>> {
        let file = match pgstead_nofollow::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let length = file.metadata()?.len().min((1 << OFFSET_BITS) - 1);
        let mut head = Vec::new();
        BufReader::new((&file).take(64)).read_until(b'\n', &mut head)?;
        let id = u64::from(checksum(&head) >> 13).max(1);
        Ok((head.len() == 64 || head.ends_with(b"\n")).then_some(Self { file, base: id << OFFSET_BITS, length }))
    }

    /// The last bytes before `offset`.
    fn before(&self, offset: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; offset.min(LOOK_BACK_BYTES) as usize];
        let start = offset - bytes.len() as u64;
        // The guard may have truncated the file meanwhile.
        let count = self.file.read_at(&mut bytes, start)?;
        bytes.truncate(count);
        Ok(bytes)
    }

    /// The offset of a position, if a line begins there. A reader who could begin inside a line would get past the mask of its password.
    fn offset_of(&self, position: u64) -> Option<u64> {
        let offset = position.checked_sub(self.base).filter(|offset| *offset <= self.length)?;
        (offset == 0 || self.before(offset).ok()?.ends_with(b"\n")).then_some(offset)
    }

    /// Appends the complete lines from `offset` on, until `lines` has `most`. Returns the offset after the last line that it has read.
    fn read(&self, mut offset: u64, most: usize, waits: Waits, lines: &mut Vec<LogLine>) -> io::Result<u64> {
        let mut was_wait = waits == Waits::FirstIsKnown;
        (&self.file).seek(SeekFrom::Start(offset))?;
        let mut reader = BufReader::new((&self.file).take(self.length.saturating_sub(offset).min(SCAN_BYTES_MAX)));
        let (mut line, mut line_start) = (Vec::new(), offset);
        while lines.len() < most {
            let buffer = reader.fill_buf()?;
            if buffer.is_empty() {
                break;
            }
            // `contains` compares many bytes at once. Most buffers of an audited statement have no newline.
            let newline = if buffer.contains(&b'\n') { buffer.iter().position(|byte| *byte == b'\n') } else { None };
            let used = newline.map_or(buffer.len(), |at| at + 1);
            line.extend_from_slice(&buffer[..used.min(LINE_BYTES_MAX - line.len())]);
            reader.consume(used);
            offset += used as u64;
            if newline.is_some() {
                if log_lines::may_be_password(&line) && log_lines::ends_before_password(&self.before(line_start)?) {
                    line = b"\t[masked]".to_vec();
                }
                line_start = offset;
                let is_wait = waits != Waits::All && log_lines::ends_with_wal_wait(&line);
                if !(is_wait && was_wait) {
                    let mut parsed = log_lines::parse(&line, self.base + offset, lines.last().and_then(|last| last.at));
                    parsed.text.push_str(if is_wait { " [repetitions are left out]" } else { "" });
                    lines.push(parsed);
                }
                was_wait = is_wait;
                line.clear();
            }
        }
        Ok(line_start)
    }

    /// The offset of the last `count` complete lines, and how many of them the file lacks. Consecutive waits for WAL count as one.
    fn start_of_last(&self, count: usize) -> io::Result<(u64, usize)> {
        let (mut end, mut newlines, mut earliest) = (self.length, 0, self.length);
        let mut later_is_wait = false;
        while end > 0 {
            if self.length - end >= SCAN_BYTES_MAX {
                return Ok((earliest, 0));
            }
            let start = end.saturating_sub(BLOCK_BYTES);
            let from = start.saturating_sub(LOOK_BACK_BYTES);
            let mut block = vec![0; (end - from) as usize];
            self.file.read_exact_at(&mut block, from)?;
            if !block.contains(&b'\n') {
                end = start;
                continue;
            }
            for at in ((start - from) as usize..block.len()).rev().filter(|at| block[*at] == b'\n') {
                earliest = from + at as u64 + 1;
                let is_wait = log_lines::ends_with_wal_wait(&block[..=at]);
                if std::mem::replace(&mut later_is_wait, is_wait) && is_wait {
                    continue;
                }
                if newlines == count {
                    return Ok((earliest, 0));
                }
                newlines += 1;
            }
            end = start;
        }
        Ok((0, count - newlines))
    }

    /// The offset of the first line from `since` on. `None` if all lines are earlier. A file without times counts as later.
    fn start_of_time(&self, since: WallTime) -> io::Result<Option<u64>> {
        let (mut low, mut high) = (0_u64, self.length);
        while high - low > BLOCK_BYTES {
            let (middle, mut lines) = (low.midpoint(high), Vec::new());
            self.read(middle, 20, Waits::All, &mut lines)?;
            // The first line is only the end of a line.
            match lines.iter().skip(1).find(|line| line.at.is_some()) {
                Some(line) if line.at < Some(since) => low = lines[0].end - self.base,
                _ => high = middle,
            }
            high = high.max(low);
        }
        let (mut offset, mut has_times) = (low, false);
        while offset - low < SCAN_BYTES_MAX {
            let mut lines = Vec::new();
            self.read(offset, LINES_MAX, Waits::All, &mut lines)?;
            for line in &lines {
                if line.at >= Some(since) {
                    return Ok(Some(offset));
                }
                (offset, has_times) = (line.end - self.base, has_times || line.at.is_some());
            }
            if lines.len() < LINES_MAX {
                break;
            }
        }
        Ok((!has_times).then_some(0))
    }
}

/// The index of a segment, and an offset in it.
type Place = (usize, u64);

fn start_of_last(segments: &[Segment], mut count: usize) -> io::Result<Place> {
    for (index, segment) in segments.iter().enumerate().rev() {
        match segment.start_of_last(count)? {
            (offset, 0) => return Ok((index, offset)),
            (_, lacking) => count = lacking,
        }
    }
    Ok((0, 0))
}

fn start_of_time(segments: &[Segment], since: WallTime) -> io::Result<Place> {
    for (index, segment) in segments.iter().enumerate() {
        if let Some(offset) = segment.start_of_time(since)? {
            return Ok((index, offset));
        }
    }
    start_of_last(segments, 0)
}

/// A directory without a log has an empty one, whose position is 0.
pub fn read(directory: &Path, part: LogPart) -> io::Result<LogPage> {
    let mut segments = Vec::new();
    for name in FILES {
        segments.extend(Segment::open(&directory.join(name))?);
    }
    if matches!(segments.as_slice(), [older, newer] if older.base == newer.base) {
        // The guard is copying the file right now.
        segments.remove(0);
    }
    let mut is_gap = false;
    let (first, offset) = match part {
        LogPart::Last { count, since } => {
            let not_before = since.map_or(Ok((0, 0)), |since| start_of_time(&segments, since))?;
            start_of_last(&segments, count.min(LINES_MAX))?.max(not_before)
        }
        LogPart::Since(since) => start_of_time(&segments, since)?,
        LogPart::After(after) => {
            let found = segments.iter().enumerate().find_map(|(index, one)| Some((index, one.offset_of(after)?)));
            is_gap = found.is_none() && after != 0;
            found.unwrap_or((0, 0))
        }
    };
    let (mut lines, mut reached) = (Vec::new(), 0);
    for (index, segment) in segments.iter().enumerate().skip(first) {
        let offset = if index == first { offset } else { 0 };
        let is_known = matches!(part, LogPart::After(_)) && log_lines::ends_with_wal_wait(&segment.before(offset)?);
        let waits = if is_known { Waits::FirstIsKnown } else { Waits::FirstOnly };
        reached = segment.base + segment.read(offset, LINES_MAX + 1, waits, &mut lines)?;
    }
    let more = lines.len() > LINES_MAX;
    lines.truncate(LINES_MAX);
    if let Some(line) = lines.first_mut() {
        line.gap_before = is_gap;
    }
    Ok(LogPage { next_after: lines.last().filter(|_| more).map_or(reached, |line| line.end), lines, more })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::ops::Range;

    fn time(number: i64) -> WallTime {
        WallTime(1_800_000_000_000 + number * 1000)
    }

    fn append(directory: &Path, text: &str) {
        let mut file = std::fs::OpenOptions::new().create(true).append(true).open(directory.join(FILES[1])).unwrap();
        file.write_all(text.as_bytes()).unwrap();
    }

    fn log(directory: &Path, numbers: Range<i64>) {
        let stamp = |number| time(number).to_string().replace('T', " ").replace('Z', " UTC");
        let lines: Vec<String> = numbers.map(|number| format!("{} [7] LOG:  {number}\n", stamp(number))).collect();
        append(directory, &lines.concat());
    }

    fn rotate(directory: &Path) {
        std::fs::copy(directory.join(FILES[1]), directory.join(FILES[0])).unwrap();
        std::fs::write(directory.join(FILES[1]), "").unwrap();
    }

    fn numbers(page: &LogPage) -> Vec<i64> {
        page.lines.iter().map(|line| line.text.rsplit(' ').next().unwrap().parse().unwrap()).collect()
    }

    #[test]
    fn a_follower_gets_every_line_once_through_rotations() {
        let directory = tempfile::tempdir().unwrap();
        let (mut seed, mut written, mut after, mut seen) = (11_u64, 0, 0, Vec::new());
        for _ in 0..40 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let [before, rotates, later, ..] = seed.to_be_bytes().map(i64::from);
            log(directory.path(), written..written + 1 + before * 5);
            written += 1 + before * 5;
            if rotates % 2 == 0 {
                rotate(directory.path());
                log(directory.path(), written..written + 1 + later);
                written += 1 + later;
            }
            loop {
                let page = read(directory.path(), LogPart::After(after)).unwrap();
                assert!(page.lines.iter().all(|line| !line.gap_before) && page.next_after < 1 << 53);
                seen.extend(numbers(&page));
                after = page.next_after;
                if !page.more {
                    break;
                }
            }
        }
        assert!(seen.into_iter().eq(0..written));
    }

    #[test]
    fn a_follower_is_told_of_overwritten_lines() {
        let directory = tempfile::tempdir().unwrap();
        log(directory.path(), 0..2);
        let after = read(directory.path(), LogPart::Last { count: 0, since: None }).unwrap().next_after;
        assert!(read(directory.path(), LogPart::After(after)).unwrap().lines.is_empty());
        for range in [2..4, 4..6] {
            rotate(directory.path());
            log(directory.path(), range);
        }
        let page = read(directory.path(), LogPart::After(after)).unwrap();
        assert_eq!((numbers(&page), page.lines[0].gap_before), (vec![2, 3, 4, 5], true));
    }

    #[test]
    fn the_last_lines_and_a_time_are_found_in_both_files() {
        let directory = tempfile::tempdir().unwrap();
        log(directory.path(), 0..3000);
        rotate(directory.path());
        log(directory.path(), 3000..3002);
        append(directory.path(), "a line that is still being written");
        let get = |part| numbers(&read(directory.path(), part).unwrap());
        assert_eq!(get(LogPart::Last { count: 3, since: None }), [2999, 3000, 3001]);
        assert_eq!(get(LogPart::Last { count: 3, since: Some(time(3001)) }), [3001]);
        for since in [0, 1, 777, 1500, 2999, 3000] {
            assert_eq!(get(LogPart::Since(time(since)))[0], since);
        }
        assert!(get(LogPart::Since(time(4000))).is_empty());
    }

    #[test]
    fn no_position_and_no_line_break_uncovers_a_password() {
        let directory = tempfile::tempdir().unwrap();
        let text = "LOG:  ALTER ROLE a PASSWORD 'hunter2'\nLOG:  ALTER ROLE b PASSWORD\n\t\n\t  'hunter2'\nLOG:  SELECT\n\t'shown'\n";
        append(directory.path(), text);
        let end = read(directory.path(), LogPart::After(0)).unwrap().next_after;
        for after in end - text.len() as u64..end {
            let shown = format!("{:?}", read(directory.path(), LogPart::After(after)).unwrap().lines);
            assert!(!shown.contains("unter2") && shown.contains("'shown'"), "{shown}");
        }
    }

    #[test]
    fn the_waits_of_a_standby_without_a_leader_are_one_line() {
        let directory = tempfile::tempdir().unwrap();
        let waits = "[7] LOG:  waiting for WAL to become available at 0/30000A8\n".repeat(3000);
        log(directory.path(), 0..3);
        append(directory.path(), &waits);
        let page = read(directory.path(), LogPart::Last { count: 2, since: None }).unwrap();
        let [before, wait] = &page.lines[..] else { panic!("{page:?}") };
        assert!(before.text.ends_with("LOG:  2") && wait.text.ends_with("left out]"), "{page:?}");
        append(directory.path(), &waits);
        let quiet = read(directory.path(), LogPart::After(page.next_after)).unwrap();
        assert_eq!((quiet.lines.len(), quiet.next_after), (0, page.next_after + waits.len() as u64));
        log(directory.path(), 3..4);
        assert_eq!(numbers(&read(directory.path(), LogPart::After(quiet.next_after)).unwrap()), [3]);
    }

    #[test]
    fn a_long_line_is_cut_and_a_link_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        append(directory.path(), &format!("{}\nshort\n", "x".repeat(100_000)));
        let page = read(directory.path(), LogPart::Since(time(0))).unwrap();
        assert_eq!(Vec::from_iter(page.lines.iter().map(|line| line.text.len())), [LINE_BYTES_MAX, 5]);
        std::os::unix::fs::symlink(FILES[1], directory.path().join(FILES[0])).unwrap();
        assert!(read(directory.path(), LogPart::After(0)).is_err());
    }
}
