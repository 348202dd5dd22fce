//! The settings of a pool that is a directory.

use pgstead_types::Bytes;
use std::path::PathBuf;

/// Free space that a new volume must leave. A fresh member writes some 40 MiB and then up to 1 GiB of WAL between two
/// checkpoints: below that the first busy hour fills the disk; far above it small disks are refused for nothing.
pub const FREE_MIN_DEFAULT: Bytes = Bytes(1 << 30);

/// A directory as a pool.
#[derive(Clone, Debug)]
pub struct DirConfig {
    /// Absolute. Made when it is not there.
    pub path: PathBuf,
    /// Free space below which no volume is made.
    pub free_min: Bytes,
}

impl DirConfig {
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), free_min: FREE_MIN_DEFAULT }
    }
}
