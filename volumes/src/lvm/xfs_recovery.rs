//! Recovers an xfs file system after a crash. It is mounted first to replay its log, because `xfs_repair` mistakes an unreplayed log for
//! damage. The check is read-only. The log is never zeroed (`xfs_repair -L`), because only an operator may accept that data loss.

use super::filesystem::{Check, FileSystemKind};
use super::mounting::mount;
use super::part_id::PartId;
use super::spawn_work::blocking;
use super::{Inner, filesystem};
use crate::driver::VolumeError;
use pgstead_lvm::Run;
use pgstead_types::Bytes;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The time limit for `xfs_logprint`, which reads only the xfs log of at most 2 GiB.
const LOGPRINT_DEADLINE: Duration = Duration::from_secs(600);
/// The longest line that is read from `xfs_logprint`. The line with the log's state is short.
const LINE_BYTES_MAX: u64 = 4096;

impl Inner {
    /// Replays the log of an xfs file system that was not unmounted cleanly, and then checks it. `was_shut_down` forces the check, for a
    /// file system that the kernel stopped after an error. A damaged volume stays marked until a check passes, also across restarts.
    pub async fn ensure_replayed(&self, id: PartId, device: &Path, was_shut_down: bool) -> Result<(), VolumeError> {
        let mark = self.unchecked(id);
        if !was_shut_down && !self.is_unchecked(id) && !is_dirty(device).await? {
            return Ok(());
        }
        tracing::info!(volume = %id, "a volume was not unmounted cleanly; replaying its file system log and checking it");
        // Write the marker file for a pending check before xfs replays its log. After the replay the log is clean, so only that file shows
        // that the file system still needs checking.
        put(&mark).map_err(VolumeError::io("mark a volume as unchecked in", &mark))?;
        let target = self.mount_point(id);
        if let Err(error) = mount(FileSystemKind::Xfs, device, &target).await {
            tracing::warn!(volume = %id, %error, "the file system log of a volume cannot be replayed; looking for the reason");
            // The kernel could not replay the xfs journal on a full pool. `xfs_repair` ignores that journal, and would report false damage.
            if self.pool().await?.free() == Bytes(0) {
                return Err(VolumeError::NotReplayed {
                    device: device.into(),
                    source: io::ErrorKind::StorageFull.into(),
                });
            }
            filesystem::check(FileSystemKind::Xfs, device, Check::Whole).await?;
            return Err(error);
        }
        blocking(move || filesystem::unmount_from(&target)).await?;
        filesystem::check(FileSystemKind::Xfs, device, Check::Whole).await?;
        self.forget_unchecked(id)
    }

    pub fn is_unchecked(&self, id: PartId) -> bool {
        self.unchecked(id).exists()
    }

    pub fn forget_unchecked(&self, id: PartId) -> Result<(), VolumeError> {
        let mark = self.unchecked(id);
        match fs::remove_file(&mark) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(VolumeError::io("remove", mark)(error)),
            _ => Ok(()),
        }
    }

    /// Returns the path of a marker file on the node's own disk, which exists until the volume's check has passed.
    fn unchecked(&self, id: PartId) -> PathBuf {
        self.config.mounts.join(format!(".unchecked-{id}"))
    }
}

fn put(mark: &Path) -> io::Result<()> {
    File::create(mark)?.sync_all()?;
    File::open(mark.parent().unwrap_or(mark))?.sync_all()
}

/// Reads the log's state from xfs_logprint(8): `    log tail: 2 head: 2 state: <CLEAN>`. An unreadable log counts as dirty.
async fn is_dirty(device: &Path) -> Result<bool, VolumeError> {
    let mut clean = false;
    let run = Run::new("xfs_logprint").arg("-t").arg(device.to_string_lossy()).deadline(LOGPRINT_DEADLINE);
    let looked = run.each_line(LINE_BYTES_MAX, |line| clean |= says_clean(line)).await;
    if let Err(error) = &looked {
        tracing::debug!(device = %device.display(), %error, "the log cannot be read as it is");
    }
    Ok(!clean || looked.is_err())
}

fn says_clean(line: &str) -> bool {
    line.trim_start().starts_with("log tail:") && line.trim_end().ends_with("state: <CLEAN>")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_log_that_says_so_is_clean() {
        assert!(says_clean("    log tail: 2 head: 2 state: <CLEAN>"));
        for other in ["    log tail: 2 head: 11 state: <DIRTY>", "xfs_logprint:", "", "state: <CLEAN>"] {
            assert!(!says_clean(other), "{other}");
        }
    }

    #[tokio::test]
    async fn an_unreadable_device_counts_as_dirty() {
        assert!(is_dirty(Path::new("/nowhere")).await.unwrap());
    }
}
