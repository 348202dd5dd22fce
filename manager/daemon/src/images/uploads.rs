//! Archives that arrive in parts. Each is one file in `images/uploads`, which lives until it is imported or abandoned.

use super::disk::check_room;
use crate::host::files;
use anyhow::{Context, ensure};
use pgstead_images::IMAGE_BYTES_MAX;
use pgstead_types::Bytes;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// An interrupted upload can be continued for this long.
const REST_MAX: Duration = Duration::from_secs(3600);

pub struct Uploads {
    directory: PathBuf,
    /// Two commands may upload the same file.
    writing: Mutex<()>,
}

impl Uploads {
    pub fn new(images: &Path) -> Self {
        Self { directory: images.join("uploads"), writing: Mutex::default() }
    }

    /// The API has checked that `upload` has only hexadecimal digits.
    pub fn path(&self, upload: &str) -> PathBuf {
        self.directory.join(upload)
    }

    /// Appends `data` if the upload has exactly `offset` bytes, and returns its length. Blocks.
    ///
    /// Nothing is synced. An archive that a power cut has damaged fails its digests, and is removed.
    pub fn append(&self, upload: &str, size_bytes: u64, offset: u64, data: &[u8]) -> anyhow::Result<u64> {
        ensure!(size_bytes <= IMAGE_BYTES_MAX, "the archive is too large; expected at most {}", Bytes(IMAGE_BYTES_MAX));
        let (_writing, path) = (self.writing.lock().unwrap_or_else(PoisonError::into_inner), self.path(upload));
        let received = fs::metadata(&path).map_or(0, |found| found.len());
        if received != offset || data.is_empty() {
            return Ok(received);
        }
        let written = check_room(&self.directory, size_bytes.saturating_sub(received)).and_then(|()| {
            files::ensure_dir(&self.directory, 0o700)
                .and_then(|()| File::options().append(true).create(true).open(&path)?.write_all(data))
                .with_context(|| format!("cannot write {}", path.display()))
        });
        if written.is_err() {
            // The disk is probably short of room.
            let _ = fs::remove_file(&path);
        }
        written.map(|()| received + data.len() as u64)
    }

    /// Removes the abandoned uploads, and returns whether others remain. Blocks.
    pub fn expire(&self) -> bool {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let is_removed = |entry: &fs::DirEntry| {
            let age = entry.metadata().and_then(|found| found.modified()).ok().and_then(|at| at.elapsed().ok());
            age.is_some_and(|age| age > REST_MAX) && fs::remove_file(entry.path()).is_ok()
        };
        fs::read_dir(&self.directory).into_iter().flatten().flatten().filter(|entry| !is_removed(entry)).count() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_or_early_part_only_learns_where_to_continue() {
        let directory = tempfile::tempdir().unwrap();
        let uploads = Uploads::new(directory.path());
        for (offset, part, received) in [(2, "cd", 0), (0, "ab", 2), (0, "ab", 2), (4, "ef", 2), (2, "cd", 4)] {
            assert_eq!(uploads.append("0a", 6, offset, part.as_bytes()).unwrap(), received);
        }
        assert_eq!(fs::read(uploads.path("0a")).unwrap(), b"abcd");
        assert!(uploads.append("0b", IMAGE_BYTES_MAX + 1, 0, b"a").is_err());

        assert!(uploads.expire(), "it can still be continued");
        File::open(uploads.path("0a")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        assert!(!uploads.expire() && !uploads.path("0a").exists());
    }
}
