//! The files of a report, and the list of what it lacks. Every text is redacted on its way in, and the size is bounded.

use super::redact;
use flate2::Compression;
use flate2::write::GzEncoder;
use pgstead_types::WallTime;
use serde_json::Value;
use std::fmt::Display;
use std::fs::File;
use std::io;

/// Before compression. The archive then fits the 25 MB that issue trackers and mail servers accept.
const BYTES_MAX: usize = 24 << 20;

pub struct Archive {
    folder: String,
    made_at: WallTime,
    files: Vec<(String, String)>,
    bytes: usize,
    missing: Vec<String>,
}

impl Archive {
    pub fn new(folder: String, made_at: WallTime) -> Self {
        Self { folder, made_at, files: Vec::new(), bytes: 0, missing: Vec::new() }
    }

    pub fn count_files(&self) -> usize {
        self.files.len()
    }

    pub fn missing(&self) -> &[String] {
        &self.missing
    }

    pub fn lacks(&mut self, what: &str, why: &dyn Display) {
        self.missing.push(redact::text(&format!("{what}: {why}")));
    }

    pub fn add_text(&mut self, path: &str, text: &str) {
        self.add(path, redact::text(text));
    }

    pub fn add_json(&mut self, path: &str, value: &Value) {
        let mut value = value.clone();
        redact::json(&mut value);
        self.add(path, format!("{value:#}"));
    }

    fn add(&mut self, path: &str, text: String) {
        if self.bytes + text.len() > BYTES_MAX {
            return self.lacks(path, &"the report is full; choose fewer clusters with --cluster");
        }
        self.bytes += text.len();
        self.files.push((path.to_string(), text + "\n"));
    }

    pub fn write(&self, file: File) -> io::Result<()> {
        let mut tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        let missing =
            ("missing.txt".to_string(), self.missing.iter().flat_map(|line| [line.as_str(), "\n"]).collect::<String>());
        for (path, text) in self.files.iter().chain([&missing]) {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o600);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(self.made_at.0.unsigned_abs() / 1000);
            tar.append_data(&mut header, format!("{}/{path}", self.folder), text.as_bytes())?;
        }
        tar.into_inner()?.finish()?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_does_not_fit_is_named_and_smaller_ones_still_go_in() {
        let mut archive = Archive::new("report".to_string(), WallTime(0));
        archive.add("first", "x".repeat(BYTES_MAX - 10));
        archive.add_text("second", "eleven bytes");
        archive.add_text("third", "small");
        assert_eq!(archive.files.iter().map(|(path, _)| path.as_str()).collect::<Vec<_>>(), ["first", "third"]);
        assert!(matches!(archive.missing(), [only] if only.starts_with("second: the report is full")));
    }
}
