//! The major versions of Postgres that throwaway nodes will have.

use crate::drill::parts::{Action, Drill};
use pgstead_api::system_paths::packaged_postgres;
use std::path::PathBuf;

/// The bin directory of a packaged version. Only Red Hat's own has no version in its path.
pub fn packaged_bin(major: u16) -> PathBuf {
    let ending = format!("{major}/bin");
    let found = packaged_postgres().into_iter().find(|directory| directory.to_string_lossy().ends_with(&ending));
    found.unwrap_or_else(|| PathBuf::from("/usr/bin"))
}

/// Why the drill's upgrades cannot run. `postgres_bin` has one directory for each version, or is empty for those of packages.
pub fn too_few(drill: &Drill, postgres_bin: &[PathBuf]) -> Option<String> {
    let upgrades: usize =
        drill.faults.iter().filter(|fault| fault.action == Action::Upgrade).map(|fault| fault.times).sum();
    let found = if postgres_bin.is_empty() { packaged_postgres().len() } else { postgres_bin.len() };
    (upgrades > 0 && found <= upgrades).then(|| {
        format!(
            "it needs {} major versions of Postgres, and has {found}; install another, or repeat --postgres-bin",
            upgrades + 1
        )
    })
}
