//! Keeps images from filling the disk of the node's data directory. That disk also holds the record, and Raft stops when it is full.

use anyhow::{Context, ensure};
use pgstead_types::Bytes;
use std::path::Path;

/// The record and the journal grow by far less while an operator reacts.
const RESERVE_BYTES: u64 = 512 << 20;

/// Refuses to write `bytes` below `directory` if less than the reserve would remain. The directory need not exist yet.
pub fn check_room(directory: &Path, bytes: u64) -> anyhow::Result<()> {
    let found = directory.ancestors().find_map(|path| rustix::fs::statvfs(path).ok());
    let found = found.with_context(|| format!("cannot measure the free space of {}", directory.display()))?;
    let (free, needed) = (found.f_bavail.saturating_mul(found.f_frsize), bytes.saturating_add(RESERVE_BYTES));
    // The text has no figure that changes by itself, because each new text is a new report.
    ensure!(
        free >= needed,
        "the disk of {} has less than {} free, which includes a reserve of {}; free some space, or remove an image",
        directory.display(),
        Bytes(needed),
        Bytes(RESERVE_BYTES)
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_than_the_disk_has_is_refused() {
        let missing = std::env::temp_dir().join("no/such/directory");
        assert!(check_room(&missing, u64::MAX).unwrap_err().to_string().contains("free some space"));
    }
}
