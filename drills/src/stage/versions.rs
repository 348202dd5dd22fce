//! The major versions of Postgres that throwaway nodes will have.

use crate::drill::parts::{Action, Drill};
use std::path::PathBuf;

/// The number of major versions that Debian's packages have installed.
pub fn count_packaged() -> usize {
    let packaged = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    // A client package makes such a directory too, but only a server has libraries in it.
    packaged.filter(|version| version.path().join("lib/plpgsql.so").exists()).count()
}

/// Why the drill's upgrades cannot run. `postgres_bin` has one directory for each version, or is empty for those of Debian's packages.
pub fn too_few(drill: &Drill, postgres_bin: &[PathBuf]) -> Option<String> {
    let upgrades: usize =
        drill.faults.iter().filter(|fault| fault.action == Action::Upgrade).map(|fault| fault.times).sum();
    let found = if postgres_bin.is_empty() { count_packaged() } else { postgres_bin.len() };
    (upgrades > 0 && found <= upgrades).then(|| {
        format!(
            "it needs {} major versions of Postgres, and has {found}; install another, or repeat --postgres-bin",
            upgrades + 1
        )
    })
}
