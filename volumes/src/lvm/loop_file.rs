//! Creates files and attaches them as loop devices, so that LVM can be tried on a host without a spare disk.

use super::disk_checks::DEVICE_MIN;
use pgstead_lvm::{Lvm, LvmError, ProgramError, Run};
use pgstead_types::Bytes;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Why a file cannot be used as a loop device. The messages are written for the operator.
#[derive(Debug, thiserror::Error)]
pub enum LoopFileError {
    #[error("{} is not absolute; expected a path that begins with /", path.display())]
    NotAbsolute { path: PathBuf },
    #[error("{} is not there; create the pool (`pgstead pool create` with --loop-file), or correct its path in the \
         configuration", path.display())]
    NotThere { path: PathBuf },
    #[error("{} is not a regular file; expected the file that was created for the pool", path.display())]
    NotAFile { path: PathBuf },
    #[error("{} was not created: its directory has {free} free, and {size} were requested; expected free space of 10% \
         more than that size", path.display())]
    NoRoom { path: PathBuf, size: Bytes, free: Bytes },
    #[error("{} cannot be used as a disk", path.display())]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{} of {size} is too small for a pool; expected at least {DEVICE_MIN}", path.display())]
    TooSmall { path: PathBuf, size: Bytes },
    #[error(transparent)]
    Lvm(#[from] LvmError),
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error("{} is attached to several loop devices at once ({devices}); detach all but one (`losetup --detach`)", path.display())]
    Several { path: PathBuf, devices: String },
}

/// Checks the path and size of a loop file, and returns whether the file exists. Changes nothing.
pub async fn plan_loop_file(path: &Path, size: Bytes) -> Result<bool, LoopFileError> {
    if !path.is_absolute() {
        return Err(LoopFileError::NotAbsolute { path: path.into() });
    }
    if size < DEVICE_MIN {
        return Err(LoopFileError::TooSmall { path: path.into(), size });
    }
    Lvm::find().await?;
    Ok(path.exists())
}

/// Creates a loop file and preallocates it, so that writes to the loop device cannot run out of space. Returns `false` if the file exists.
pub fn make_loop_file(path: &Path, size: Bytes) -> Result<bool, LoopFileError> {
    let failed = |source| LoopFileError::Io { path: path.into(), source };
    if !path.is_absolute() {
        return Err(LoopFileError::NotAbsolute { path: path.into() });
    }
    let dir = path.parent().unwrap_or(Path::new("/"));
    let found = rustix::fs::statvfs(dir).map_err(|error| failed(error.into()))?;
    let free = Bytes(found.f_bavail.saturating_mul(found.f_frsize));
    let file = match OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(false),
        opened => opened.map_err(failed)?,
    };
    let made = match free.0 / 10 * 9 < size.0 {
        true => Err(LoopFileError::NoRoom { path: path.into(), size, free }),
        false => rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, size.0)
            .map_err(io::Error::from)
            .and_then(|()| file.sync_all())
            .map_err(failed),
    };
    if made.is_err() {
        // The loop file could not be preallocated. Removing it is safe, because this call created it and it holds no data.
        fs::remove_file(path).map_err(failed)?;
    }
    made.map(|()| true)
}

/// Returns the file's loop device. Attaches the file first if it has no device, as after a reboot.
pub async fn attach_loop_file(path: &Path) -> Result<PathBuf, LoopFileError> {
    let failed = |source| LoopFileError::Io { path: path.into(), source };
    let found = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(LoopFileError::NotThere { path: path.into() });
        }
        found => found.map_err(failed)?,
    };
    if !found.is_file() {
        return Err(LoopFileError::NotAFile { path: path.into() });
    }
    let path = fs::canonicalize(path).map_err(failed)?;
    let text = path.to_string_lossy();
    let said = losetup().args(["--noheadings", "--output", "NAME", "--associated"]).arg(&*text).output().await?;
    let devices: Vec<&str> = said.stdout.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    match *devices {
        [] => {}
        [one] => return Ok(PathBuf::from(one)),
        _ => {
            let devices = devices.join(", ");
            return Err(LoopFileError::Several { path, devices });
        }
    }
    let said = losetup().args(["--find", "--show"]).arg(&*text).never_kill().output().await?;
    let device = PathBuf::from(said.stdout.trim());
    tracing::info!(file = %path.display(), device = %device.display(), "a file is attached as a loop device");
    Ok(device)
}

fn losetup() -> Run {
    Run::new("losetup")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_made_whole_or_not_at_all_and_never_written_over() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("disk");
        let huge = make_loop_file(&path, Bytes(1 << 60));
        assert!(matches!(huge, Err(LoopFileError::NoRoom { .. })), "{huge:?}");
        assert!(!path.exists());
        assert!(make_loop_file(&path, Bytes(1 << 20)).unwrap());
        assert_eq!(fs::metadata(&path).unwrap().len(), 1 << 20);
        fs::write(&path, "something").unwrap();
        assert!(!make_loop_file(&path, Bytes(1 << 20)).unwrap());
        assert_eq!(fs::read_to_string(&path).unwrap(), "something");
        assert!(matches!(make_loop_file(Path::new("disk"), Bytes(1)), Err(LoopFileError::NotAbsolute { .. })));
    }
}
