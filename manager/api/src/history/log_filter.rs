//! Picks entries out of a server log. An entry is a message with the lines that follow it, such as `DETAIL` and `STATEMENT`.

use super::messages::LogLine;

/// The words that begin an entry, least severe first. `DEBUG` may have a digit after it.
const SEVERITIES: [&str; 8] = ["DEBUG", "INFO", "NOTICE", "LOG", "WARNING", "ERROR", "FATAL", "PANIC"];
/// A statement can have any number of lines. The rest of a longer entry is judged as an entry without a severity.
const ENTRY_LINES_MAX: usize = 1000;

pub struct LogFilter {
    /// In lower case.
    text: String,
    least_rank: Option<usize>,
    /// It may go on in the next page of the log.
    open_entry: Vec<LogLine>,
    found: Vec<LogLine>,
}

fn rank(word: &str) -> Option<usize> {
    SEVERITIES.iter().position(|severity| word.starts_with(severity))
}

impl LogFilter {
    /// `severity` is the least one to keep.
    pub fn new(text: &str, severity: Option<&str>) -> Result<Self, &'static str> {
        let least_rank = match severity {
            None | Some("info") => None,
            Some("warning") => rank("WARNING"),
            Some("error") => rank("ERROR"),
            Some(_) => return Err("the severity is unknown; expected error, warning or info"),
        };
        Ok(Self { text: text.to_lowercase(), least_rank, open_entry: Vec::new(), found: Vec::new() })
    }

    pub fn read(&mut self, lines: Vec<LogLine>) {
        for line in lines {
            if line.severity.as_deref().and_then(rank).is_some() || self.open_entry.len() >= ENTRY_LINES_MAX {
                self.close_entry();
            }
            self.open_entry.push(line);
        }
    }

    /// The number of lines so far.
    pub fn count(&self) -> usize {
        self.found.len()
    }

    pub fn finish(mut self) -> Vec<LogLine> {
        self.close_entry();
        self.found
    }

    fn close_entry(&mut self) {
        let entry = std::mem::take(&mut self.open_entry);
        let is_severe = entry.first().and_then(|head| rank(head.severity.as_deref()?)) >= self.least_rank;
        if is_severe && entry.iter().any(|line| line.text.to_lowercase().contains(&self.text)) {
            self.found.extend(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_found_whole_by_any_of_its_lines_also_across_pages() {
        let log =
            ["LOG: orders", "ERROR: no column", "STATEMENT: select x", "  from Orders", "WARNING: late", "FATAL: bye"];
        let found = |text, severity| {
            let mut filter = LogFilter::new(text, severity).unwrap();
            for (text, end) in log.into_iter().zip(0..) {
                let severity = text.split_once(':').map(|(word, _)| word.to_string());
                filter.read(vec![LogLine { end, at: None, severity, text: text.into(), gap_before: false }]);
            }
            Vec::from_iter(filter.finish().iter().map(|line| line.end))
        };
        assert_eq!(found("ORDERS", None), [0, 1, 2, 3]);
        assert_eq!(found("orders", Some("error")), [1, 2, 3]);
        assert_eq!(found("", Some("error")), [1, 2, 3, 5]);
        assert_eq!(found("", Some("warning")), [1, 2, 3, 4, 5]);
        assert!(found(".*", None).is_empty() && LogFilter::new("", Some("fatal")).is_err());
    }
}
