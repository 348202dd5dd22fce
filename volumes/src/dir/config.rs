//! The settings of a pool that is a directory.

use pgstead_types::Bytes;
use std::path::PathBuf;

/// The free space that must remain when a volume is created. A new member writes about 40 MiB, and then up to 1 GiB of WAL between two
/// checkpoints. With a lower value the first busy hour fills the disk. A much higher value refuses small disks needlessly.
pub const FREE_MIN_DEFAULT: Bytes = Bytes(1 << 30);

/// The configuration of a directory pool.
#[derive(Clone, Debug)]
pub struct DirConfig {
    /// The absolute path of the pool's directory, which is created if it is missing.
    pub path: PathBuf,
    /// No volume is created while the file system has less free space than this.
    pub free_min: Bytes,
}

impl DirConfig {
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), free_min: FREE_MIN_DEFAULT }
    }
}
