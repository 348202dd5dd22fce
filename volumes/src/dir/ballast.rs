//! The ballast of a directory pool: a preallocated file that an operator deletes to free space when the disk is full.

use super::DirConfig;
use crate::ballast_error::BallastError;
use pgstead_types::Bytes;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

fn file(pool: &Path) -> PathBuf {
    pool.join("ballast")
}

pub(super) fn size(pool: &Path) -> Bytes {
    fs::metadata(file(pool)).map_or(Bytes(0), |found| Bytes(found.len()))
}

/// Creates the ballast file atomically. Existing ballast is never enlarged.
pub(crate) fn reserve(config: &DirConfig, asked: Bytes) -> Result<Bytes, BallastError> {
    let pool = &config.path;
    let failed = |source| BallastError::Io { path: file(pool), source };
    let existing = size(pool);
    if existing >= asked {
        return Ok(existing);
    }
    if existing > Bytes(0) {
        return Err(BallastError::Smaller { has: existing, asked });
    }
    let found =
        rustix::fs::statvfs(pool).map_err(|error| BallastError::Io { path: pool.clone(), source: error.into() })?;
    let free = Bytes(found.f_bavail.saturating_mul(found.f_frsize));
    if asked.0.saturating_add(config.free_min.0) > free.0 {
        return Err(BallastError::NoRoom { place: pool.display().to_string(), free, asked });
    }
    // The file has a temporary name until it is fully allocated. After a crash, the next attempt overwrites it.
    let unfinished = pool.join(".ballast");
    let made =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&unfinished).and_then(|made| {
            rustix::fs::fallocate(&made, rustix::fs::FallocateFlags::empty(), 0, asked.0)?;
            made.sync_all()?;
            fs::rename(&unfinished, file(pool))
        });
    if let Err(source) = made {
        // The ballast file could not be created, so remove its partial copy, which would only waste scarce disk space.
        if let Err(error) = fs::remove_file(&unfinished)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %unfinished.display(), %error, "cannot remove a part of the ballast");
        }
        return Err(failed(source));
    }
    Ok(asked)
}

/// Deletes the ballast file, and returns its size.
pub(crate) fn release(config: &DirConfig) -> Result<Bytes, BallastError> {
    let existing = size(&config.path);
    match fs::remove_file(file(&config.path)) {
        Ok(()) => Ok(existing),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Bytes(0)),
        Err(source) => Err(BallastError::Io { path: file(&config.path), source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ballast_is_reserved_and_released_but_never_fills_the_disk() {
        let pool = tempfile::tempdir().unwrap();
        let config = DirConfig { path: pool.path().into(), free_min: Bytes(1 << 20) };
        assert_eq!(release(&config).unwrap(), Bytes(0));
        assert_eq!(reserve(&config, Bytes(8 << 20)).unwrap(), Bytes(8 << 20));
        assert_eq!(reserve(&config, Bytes(1 << 20)).unwrap(), Bytes(8 << 20), "there is as much");
        let more = reserve(&config, Bytes(9 << 20));
        assert!(matches!(more, Err(BallastError::Smaller { has: Bytes(8_388_608), .. })), "{more:?}");
        assert_eq!(release(&config).unwrap(), Bytes(8 << 20));
        assert_eq!(size(pool.path()), Bytes(0));
        let all = reserve(&config, Bytes(1 << 60));
        assert!(matches!(all, Err(BallastError::NoRoom { .. })), "{all:?}");
        let needy = DirConfig { free_min: Bytes(1 << 60), ..config };
        assert!(matches!(reserve(&needy, Bytes(1 << 20)), Err(BallastError::NoRoom { .. })), "it would be full by it");
        assert_eq!(fs::read_dir(pool.path()).unwrap().count(), 0);
    }
}
