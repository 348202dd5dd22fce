//! A plan or a restore has met an object that no verification had found unusable. This file works out what is left without it.

use crate::catalog::Catalog;
use crate::error::Error;
use pgstead_types::backups::OlderBackup;
use pgstead_types::{BackupId, Lsn};

/// A plan or a restore works around this many objects. More damage needs a verification.
pub const DETOURS_MAX: usize = 16;

/// One unusable pack or piece of WAL.
pub struct Damage {
    /// Names the object and its fault.
    pub why: String,
    /// The catalog without the object.
    pub rest: Catalog,
}

impl Damage {
    /// `None` if the error is not about one of the catalog's objects.
    pub fn find(catalog: &Catalog, error: &Error) -> Option<Self> {
        let (path, fault) = match error {
            Error::Missing { name } => (name, "is missing".to_string()),
            Error::Damaged { name, why } => (name, format!("is damaged ({why})")),
            Error::Unreadable { name, why } => (name, format!("is refused by the store ({why})")),
            _ => return None,
        };
        // Errors name an object with or without its cluster's directory, and a frame as `pack@offset`.
        let name =
            path.strip_prefix("clusters/").and_then(|rest| rest.split_once('/')).map_or(&**path, |(_, name)| name);
        let name = name.split('@').next().filter(|name| catalog.objects.contains_key(*name))?;
        let mut verified = catalog.verified.clone().unwrap_or_default();
        verified.names.insert(name.to_string()).then(|| Self {
            why: format!("{name} in the repository {fault}"),
            rest: catalog.clone().with_verified(verified),
        })
    }

    /// The error for a restore that cannot get from `backup` to `stop`. It names an older backup, or the last time before the damage.
    pub fn explain(self, backup: BackupId, stop: Lsn) -> Error {
        let Self { why, rest } = self;
        if let Some(older) = find_older(&rest, backup, stop) {
            return Error::NeedsOlderBackup { why, older };
        }
        let runs = rest.replayable_runs();
        let before = runs.iter().rev().filter(|run| run.to < stop).find_map(|run| rest.times_of(run));
        Error::Refused(match before {
            Some(range) => format!(
                "{why}; the last time before it that can be restored is {0}. Choose --at {0}, or another repository",
                range.until
            ),
            None => format!(
                "{why}, and no older backup can replace it; `pgstead backup verify` shows what can still be restored"
            ),
        })
    }
}

/// The newest good backup before `backup` whose WAL leads to `stop`. Only older ones count, so a series of attempts ends.
pub fn find_older(catalog: &Catalog, backup: BackupId, stop: Lsn) -> Option<OlderBackup> {
    let place = catalog.backups.iter().position(|held| held.manifest.id == backup)?;
    let good = catalog.backups[..place].iter().filter(|held| held.flaw.is_none()).map(|held| &held.manifest);
    let older = good.rev().find(|older| catalog.wal_for(older, stop).is_some())?;
    Some(OlderBackup { backup: older.id, size: older.contents.size, wal: stop.bytes_since(catalog.wal_begin(older)) })
}
