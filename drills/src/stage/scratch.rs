//! A drill's temporary directory. A keeper removes it, also after the runner was killed.

use super::helper::Helper;
use crate::command;
use anyhow::Context;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// The sockets of guards are below it, and their paths must be short.
const PARENT_BYTES_MAX: usize = 34;

pub struct Scratch {
    pub path: PathBuf,
    /// This program, where every user can run it.
    pub binary: String,
    pub keeper: Helper,
}

impl Scratch {
    /// `launcher` stands before the keeper's command line.
    pub async fn make(launcher: &[&str]) -> anyhow::Result<Self> {
        // The path goes into connection strings as it is.
        let is_plain = |text: &str| {
            text.len() <= PARENT_BYTES_MAX && text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c))
        };
        let within = std::env::temp_dir();
        let within = within.to_str().filter(|text| is_plain(text) && is_reachable(&within)).unwrap_or("/tmp");
        let binary = command::own_binary()?;
        let words = [launcher, &[&binary, "drill", "keep", "directory", within]].concat();
        let mut keeper = Helper::start(command::of(&words), Stdio::piped())?;
        let path = PathBuf::from(keeper.hear().await.context("cannot create a temporary directory; check TMPDIR")?);
        open_to_all(&path)?;
        let binary = reachable(Path::new(&binary), &path.join("pgstead"))?;
        Ok(Self { path, binary, keeper })
    }
}

/// A path at which Postgres' user can run the program: its own, or else `copy`.
pub fn reachable(program: &Path, copy: &Path) -> anyhow::Result<String> {
    if is_reachable(program) {
        return Ok(program.display().to_string());
    }
    let copied = fs::copy(program, copy).and_then(|_| open_to_all(copy));
    copied.with_context(|| format!("cannot copy {} for Postgres' user", program.display()))?;
    Ok(copy.display().to_string())
}

/// Under root, Postgres runs as another user.
fn is_reachable(path: &Path) -> bool {
    let lets_pass = |step: &Path| step.metadata().is_ok_and(|found| found.permissions().mode() & 0o001 != 0);
    path.is_absolute() && (!rustix::process::geteuid().is_root() || path.ancestors().all(lets_pass))
}

pub fn open_to_all(path: &Path) -> std::io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(0o755))
}
