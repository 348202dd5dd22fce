//! Reports symlinks in a member's directories that the daemon, as root, has refused to follow.

use crate::instance::{Instance, InstanceConfig};
use std::io;
use std::path::PathBuf;

impl InstanceConfig {
    /// Creates the directory for TLS files. It is called before every write of certificates, so an operator only has to remove a bad
    /// symlink.
    pub(crate) fn ensure_tls_directory(&self) -> io::Result<()> {
        crate::atomic_files::ensure_directory(&self.run_file("tls"), self.owner())
    }
}

impl Instance {
    /// The links in this member's directories that pgstead has refused to follow, and that are still there.
    pub fn refused_links(&self) -> Vec<PathBuf> {
        let config = self.config();
        let directories = [Some(config.run_dir.as_path()), config.data_dir.parent(), config.wal_dir.as_deref()];
        let mut links: Vec<_> = directories.into_iter().flatten().flat_map(pgstead_nofollow::refused_below).collect();
        links.sort();
        links.dedup();
        links
    }
}
