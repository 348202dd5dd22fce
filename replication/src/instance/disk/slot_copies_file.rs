//! Locates the file that tracks a standby's copies of logical slots. `slots::logical` reads and writes its content.

use crate::instance::InstanceConfig;
use pgstead_nofollow as fs;
use std::io;
use std::path::PathBuf;

pub(crate) fn slot_copies_path(config: &InstanceConfig) -> PathBuf {
    config.beside_data("slot-copies")
}

/// True if this member may have incomplete copies of logical slots: it has followed an upstream, and has not dropped such copies as a
/// leader since.
pub(crate) fn may_have_copies(config: &InstanceConfig) -> bool {
    !fs::symlink_metadata(slot_copies_path(config)).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}
