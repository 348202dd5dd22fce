//! The server log: the postmaster's standard error, appended to a file that is bounded in size.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The guard keeps two log files of this size. Smaller files could lose the log of an incident. Larger files could fill a small system disk
/// on a node with dozens of members.
const LOG_BYTES_MAX: u64 = 16 << 20;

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
}
