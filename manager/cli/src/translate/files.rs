//! Reads the configuration files of Postgres and Patroni. An error names the file.

use crate::spec_file::decode;
use std::io::Read;
use std::path::{Path, PathBuf};

const BYTES_MAX: u64 = 4 << 20;

pub(super) fn text_of(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| format!("{} cannot be read: {error}", path.display()))? as u64 > BYTES_MAX {
        return Err(format!("{} is larger than 4 MiB; expected a configuration file", path.display()));
    }
    // Postgres takes any bytes, and old comments are often in Latin-1.
    Ok(decode(&bytes).unwrap_or_else(|| String::from_utf8_lossy(&bytes).replace("\r\n", "\n")))
}

/// The files of a directory whose names `is_wanted` accepts, in the order of their names.
pub(super) fn files_in(directory: &Path, is_wanted: fn(&str) -> bool) -> Result<Vec<PathBuf>, String> {
    let failed = |error: std::io::Error| format!("{} cannot be read: {error}", directory.display());
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if is_wanted(&entry.file_name().to_string_lossy()) && entry.path().is_file() {
            files.push(entry.path());
        }
    }
    files.sort();
    Ok(files)
}
