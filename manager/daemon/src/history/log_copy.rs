//! The copy of a leader's server log on a standby's node: which lines the leader's node sends, and the two small files that keep them.

use super::server_log;
use pgstead_api::history::messages::{LINES_MAX, LogLine, LogPage, LogPart};
use serde::{Deserialize, Serialize};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// The older file comes first.
const FILES: [&str; 2] = ["copied.jsonl.1", "copied.jsonl"];
/// Each file holds about 1000 usual lines.
const FILE_BYTES_MAX: u64 = 256 << 10;
pub const SENT_LINES_MAX: usize = 200;
/// A leader that logs every statement must not load the line to another region.
const SENT_BYTES_MAX: usize = 64 << 10;

/// The newest lines of a log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NewLines {
    /// The end of the line before them, if there is one.
    pub after: Option<u64>,
    pub lines: Vec<LogLine>,
}

impl NewLines {
    /// `last` holds the log's last lines, one more than may be sent. `sent` is the end of the last line that was sent.
    pub fn choose(mut last: Vec<LogLine>, sent: Option<u64>) -> Self {
        let mut bytes = 0;
        let fits = |line: &&LogLine| {
            bytes += line.text.len();
            bytes <= SENT_BYTES_MAX && Some(line.end) != sent
        };
        let count = last.iter().rev().take(SENT_LINES_MAX).take_while(fits).count();
        let lines = last.split_off(last.len() - count);
        Self { after: last.last().map(|line| line.end), lines }
    }

    /// Appends the lines that follow `kept`, the end of the copy's last line. Returns the new end.
    pub fn append(mut self, directory: &Path, kept: Option<u64>) -> io::Result<Option<u64>> {
        // A restarted daemon sends its last lines again.
        if let Some(known) = self.lines.iter().position(|line| Some(line.end) == kept) {
            self.lines.drain(..=known);
        } else if let Some(first) = self.lines.first_mut() {
            first.gap_before = self.after != kept;
        }
        let Some(end) = self.lines.last().map(|line| line.end) else { return Ok(kept) };
        let [older, newer] = FILES.map(|name| directory.join(name));
        if std::fs::metadata(&newer).is_ok_and(|found| found.len() > FILE_BYTES_MAX) {
            std::fs::rename(&newer, older)?;
        }
        // The line break comes first, so a write that was cut off damages no later line.
        let mut text = Vec::new();
        for line in &self.lines {
            text.push(b'\n');
            serde_json::to_writer(&mut text, line)?;
        }
        OpenOptions::new().append(true).create(true).mode(0o600).open(newer)?.write_all(&text)?;
        Ok(Some(end))
    }
}

/// Reads like the original, with the same positions.
pub fn read(directory: &Path, part: LogPart) -> LogPage {
    let mut lines: Vec<LogLine> = Vec::new();
    for bytes in FILES.iter().filter_map(|name| std::fs::read(directory.join(name)).ok()) {
        lines
            .extend(bytes.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice::<LogLine>(line).ok()));
    }
    let from_time = |since| lines.iter().rposition(|line| line.at.is_some_and(|at| at < since)).map_or(0, |at| at + 1);
    let end = lines.last().map_or(0, |line| line.end);
    let start = match part {
        LogPart::Last { count, since } => lines.len().saturating_sub(count).max(since.map_or(0, from_time)),
        LogPart::Since(since) => from_time(since),
        LogPart::After(0) => 0,
        LogPart::After(after) => match lines.iter().rposition(|line| line.end == after) {
            Some(known) => known + 1,
            // The reader has had the original. Its last line is in a gap of the copy, or ahead of the copy.
            None => {
                let follows = |line: &LogLine| line.end > after && server_log::is_same_file(line.end, after);
                let Some(next) = lines.iter().position(follows) else {
                    return LogPage { lines: Vec::new(), next_after: after, more: false };
                };
                lines[next].gap_before = true;
                next
            }
        },
    };
    let mut lines = lines.split_off(start);
    let more = lines.len() > LINES_MAX;
    lines.truncate(LINES_MAX);
    LogPage { next_after: lines.last().map_or(end, |line| line.end), lines, more }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::WallTime;

    /// The last lines of a log that has `count` lines.
    fn log(count: u64, bytes: usize) -> Vec<LogLine> {
        let line = |end: u64| LogLine {
            end,
            at: Some(WallTime(end as i64)),
            severity: None,
            text: "x".repeat(bytes),
            gap_before: false,
        };
        (count.saturating_sub(SENT_LINES_MAX as u64).max(1)..=count).map(line).collect()
    }

    #[test]
    fn a_copy_has_each_line_once_and_marks_its_gaps() {
        let directory = tempfile::tempdir().unwrap();
        let mut kept = None;
        // The third parcel follows a restart, the fourth a lost parcel, and the last a flood.
        for (count, sent) in [(3, None), (5, Some(3)), (6, None), (9, Some(8)), (209, Some(9)), (1000, Some(209))] {
            kept = NewLines::choose(log(count, 10), sent).append(directory.path(), kept).unwrap();
        }
        let lines = read(directory.path(), LogPart::After(0)).lines;
        assert!(lines.iter().map(|line| line.end).eq((1..=6).chain(9..=209).chain(801..=1000)));
        assert_eq!(Vec::from_iter(lines.iter().filter(|line| line.gap_before).map(|line| line.end)), [9, 801]);
        let ends = |part| Vec::from_iter(read(directory.path(), part).lines.iter().map(|line| line.end));
        for part in [LogPart::After(998), LogPart::Since(WallTime(999)), LogPart::Last { count: 2, since: None }] {
            assert_eq!(ends(part), [999, 1000], "{part:?}");
        }
        let after_gap = read(directory.path(), LogPart::After(500)).lines;
        assert_eq!((after_gap.len(), after_gap[0].end, after_gap[0].gap_before), (200, 801, true));
        assert_eq!(read(directory.path(), LogPart::After(1001)), LogPage { next_after: 1001, ..LogPage::default() });
    }

    #[test]
    fn a_flood_of_long_lines_stays_bounded() {
        let directory = tempfile::tempdir().unwrap();
        for round in 1..40 {
            let new = NewLines::choose(log(round * 500, 4000), None);
            assert_eq!(new.lines.len(), 16);
            new.append(directory.path(), None).unwrap();
        }
        let bytes: u64 = FILES.iter().map(|name| std::fs::metadata(directory.path().join(name)).unwrap().len()).sum();
        assert!(bytes < 700_000, "{bytes}");
    }
}
