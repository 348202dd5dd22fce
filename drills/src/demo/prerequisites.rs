//! Checks what the demo needs before it starts a node: Postgres and disk space.

use anyhow::{Context, ensure};
use pgstead_api::system_paths::{POSTGRES_PLACES, packaged_postgres};
use std::path::{Path, PathBuf};

/// Two clusters of three members with their WAL take less than half of it. The demo must not fill the disk for other programs.
const DISK_FREE_GB: u64 = 2;

/// The first node checks the programs themselves.
pub fn check_postgres(postgres_bin: &[PathBuf]) -> Result<(), String> {
    match postgres_bin.iter().find(|directory| !directory.is_dir()) {
        Some(directory) => Err(format!(
            "{} is no directory; --postgres-bin expects the bin directory of a server",
            directory.display()
        )),
        None if postgres_bin.is_empty() && packaged_postgres().is_empty() => Err(format!(
            "there is no Postgres server in {POSTGRES_PLACES}; install one, or name a bin directory with --postgres-bin"
        )),
        None => Ok(()),
    }
}

pub fn check_disk(directory: &Path) -> anyhow::Result<()> {
    let within = directory.parent().unwrap_or(directory).display();
    let disk = rustix::fs::statvfs(directory).with_context(|| format!("cannot read the free space of {within}"))?;
    let free_mb = disk.f_bavail * disk.f_frsize / 1024 / 1024;
    ensure!(
        free_mb / 1024 >= DISK_FREE_GB,
        "{within} has {free_mb} MB free, and the demo needs {DISK_FREE_GB} GB; free some space, or set TMPDIR to another directory"
    );
    Ok(())
}
