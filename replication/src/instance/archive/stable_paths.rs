//! Links to a member's data and socket under the cluster's name. A backup program then has one configuration for all hosts, which
//! survives a rebuild.

use crate::atomic_files;
use crate::instance::InstanceConfig;
use pgstead_nofollow::{self as fs, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const DATA: &str = "pgdata";
/// The name has Postgres' default port, so no program needs the member's own.
const SOCKET: &str = ".s.PGSQL.5432";

/// Makes the links, and returns the postmaster's arguments. pgBackRest expects its path to equal the setting `data_directory`.
pub fn publish(config: &InstanceConfig) -> Vec<String> {
    let Some(directory) = &config.stable_dir else { return Vec::new() };
    match ensure_links(config, directory) {
        Ok(()) => vec!["-c".to_string(), format!("data_directory={}", directory.join(DATA).display())],
        Err(error) => {
            tracing::warn!(directory = %directory.display(), %error, "cannot make the links for backup programs");
            Vec::new()
        }
    }
}

fn ensure_links(config: &InstanceConfig, directory: &Path) -> io::Result<()> {
    for path in directory.parent().into_iter().chain([directory]) {
        match fs::create_dir(path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => fs::open_dir(path)?.set_permissions(Permissions::from_mode(0o711))?,
        }
    }
    for (name, target) in [(DATA, config.data_dir.clone()), (SOCKET, config.socket())] {
        let link = directory.join(name);
        if fs::read_link(&link).ok().as_ref() != Some(&target) {
            atomic_files::remove(&link)?;
            fs::symlink(&target, &link)?;
        }
    }
    Ok(())
}

/// Removes the links, unless they lead to another member by now.
pub fn withdraw(config: &InstanceConfig) {
    let is_own = |directory: &&Path| fs::read_link(directory.join(SOCKET)).is_ok_and(|to| to == config.socket());
    if let Some(directory) = config.stable_dir.as_deref().filter(is_own)
        && let Err(error) = atomic_files::remove_directory(directory)
    {
        tracing::warn!(directory = %directory.display(), %error, "cannot remove the links for backup programs");
    }
}
