//! The server log: the postmaster's standard error, appended to a file that is bounded in size.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The guard keeps two log files of this size. Smaller files could lose the log of an incident. Larger files could fill a small system disk
/// on a node with dozens of members.
const LOG_BYTES_MAX: u64 = 16 << 20;

/// The daemon moves the JSON or CSV log out of the run directory within a second. It reaches this size only while no daemon runs.
const UNCOLLECTED_BYTES_MAX: u64 = 1 << 30;

pub struct ServerLog {
    path: PathBuf,
    bytes_max: u64,
}

impl ServerLog {
    pub fn at(path: &Path) -> Self {
        Self { path: path.to_path_buf(), bytes_max: LOG_BYTES_MAX }
    }

    /// Opens the log for appending, as the postmaster's stdout and stderr.
    pub fn open(&self) -> io::Result<File> {
        OpenOptions::new().create(true).append(true).mode(0o600).open(&self.path)
    }

    /// Whether the next postmaster starts a logging collector.
    pub fn has_collector(&self) -> bool {
        let conf = fs::read_to_string(self.path.with_file_name("postgresql.conf"));
        conf.is_ok_and(|conf| conf.lines().any(|line| line == "logging_collector = 'on'"))
    }

    /// Empties a JSON or CSV log that would fill the disk. Returns whether lines were lost.
    pub fn bound_uncollected(&self) -> io::Result<bool> {
        let paths = ["json", "csv"].map(|format| self.path.with_extension(format));
        let is_large = |path: &&PathBuf| fs::metadata(path).is_ok_and(|now| now.len() > UNCOLLECTED_BYTES_MAX);
        let Some(large) = paths.iter().find(is_large) else { return Ok(false) };
        OpenOptions::new().write(true).open(large)?.set_len(0).map(|()| true)
    }

    /// Rotates the log if it exceeds its size limit. The postmaster keeps the file open, so it is copied and truncated instead of renamed.
    /// Lines that are written between the copy and the truncation are lost.
    pub fn rotate_if_large(&self) -> io::Result<bool> {
        match fs::metadata(&self.path) {
            Ok(now) if now.len() > self.bytes_max => {}
            _ => return Ok(false),
        }
        let older = self.path.with_extension("log.1");
        fs::copy(&self.path, older)?;
        OpenOptions::new().write(true).open(&self.path)?.set_len(0)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn a_large_log_moves_aside_and_the_writer_goes_on_at_the_start() {
        let dir = tempfile::tempdir().unwrap();
        let log = ServerLog { path: dir.path().join("postgres.log"), bytes_max: 10 };
        let mut writer = log.open().unwrap();
        writer.write_all(b"more than ten bytes").unwrap();
        assert!(log.rotate_if_large().unwrap());
        writer.write_all(b"new").unwrap();
        assert_eq!(fs::read(dir.path().join("postgres.log")).unwrap(), b"new");
        assert_eq!(fs::read(dir.path().join("postgres.log.1")).unwrap(), b"more than ten bytes");
        assert!(!log.rotate_if_large().unwrap());
    }

    #[test]
    fn a_json_log_that_no_daemon_collects_does_not_fill_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let log = ServerLog::at(&dir.path().join("postgres.log"));
        let json = File::create(dir.path().join("postgres.json")).unwrap();
        for (bytes, left) in [(UNCOLLECTED_BYTES_MAX, UNCOLLECTED_BYTES_MAX), (UNCOLLECTED_BYTES_MAX + 1, 0)] {
            json.set_len(bytes).unwrap();
            assert_eq!((log.bound_uncollected().unwrap(), json.metadata().unwrap().len()), (left == 0, left));
        }
    }
}
