//! Schedules backups of a pool's metadata: soon after volumes or snapshots are created or removed, and daily. The driver takes the backup,
//! and discards it if nothing has changed.

use pgstead_types::storage::SnapshotSeen;
use pgstead_types::{Bytes, Finding, FindingCode, SnapshotId, Tick, VolumeId};
use pgstead_volumes::Inventory;
use std::collections::BTreeSet;
use std::time::Duration;

/// The shortest interval between metadata backups. Each reads all metadata, and the thin pool frees no deleted blocks meanwhile.
const SOON: Duration = Duration::from_secs(300);
const AT_LEAST: Duration = Duration::from_secs(24 * 3600);
/// Failing metadata backups become a finding only after this time. A pool or disk that is briefly full has its own findings.
const FAILS_LONG: Duration = Duration::from_secs(3600);

/// The pool's size, volumes and snapshots. A change of any of them calls for a new metadata backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Contents {
    total: Bytes,
    volumes: BTreeSet<(VolumeId, Option<Bytes>)>,
    snapshots: BTreeSet<SnapshotId>,
}

impl Contents {
    pub fn new(total: Bytes, inventory: &Inventory, snapshots: &[SnapshotSeen]) -> Self {
        Self {
            total,
            volumes: inventory.volumes.iter().map(|volume| (volume.id, volume.size)).collect(),
            snapshots: snapshots.iter().map(|snapshot| snapshot.id).collect(),
        }
    }

    /// An empty pool is not backed up, so that the first volume gets a backup at once and not after the minimum interval.
    fn is_empty(&self) -> bool {
        self.volumes.is_empty() && self.snapshots.is_empty()
    }

    pub fn has(&self, volume: VolumeId) -> bool {
        self.volumes.iter().any(|(id, _)| *id == volume)
    }
}

/// The state of a pool's metadata backups since the daemon started.
#[derive(Clone, Debug, Default)]
pub struct Backups {
    tried: Option<Tick>,
    /// The pool's size, volumes and snapshots when its metadata was last backed up successfully.
    of: Option<Contents>,
    fails: Option<(Tick, String)>,
}

impl Backups {
    pub fn is_due(&self, contents: &Contents, now: Tick) -> bool {
        let Some(tried) = self.tried else { return !contents.is_empty() };
        let since = now.since(tried);
        since >= AT_LEAST || (since >= SOON && (self.fails.is_some() || self.of.as_ref() != Some(contents)))
    }

    pub(super) fn note(&mut self, of: Contents, outcome: Result<(), String>, now: Tick) {
        self.tried = Some(now);
        match outcome {
            Ok(()) => (self.of, self.fails) = (Some(of), None),
            Err(why) => self.fails = Some((self.fails.as_ref().map_or(now, |(since, _)| *since), why)),
        }
    }

    pub fn finding(&self, pool: &str, now: Tick) -> Option<Finding> {
        let (_, why) = self.fails.as_ref().filter(|(since, _)| now.since(*since) >= FAILS_LONG)?;
        let text = format!(
            "what the pool {pool} stores as metadata has not been backed up for an hour or more: {why}; it is \
             retried every 5 minutes"
        );
        Some(Finding::warning(FindingCode::PoolNotBackedUp, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(snapshots: u128) -> Contents {
        let snapshots = (0..snapshots).map(SnapshotId::from_u128).collect();
        Contents { total: Bytes(1), volumes: BTreeSet::new(), snapshots }
    }

    fn at(seconds: u64) -> Tick {
        Tick::from_millis(seconds * 1000)
    }

    #[test]
    fn a_backup_is_due_at_first_then_after_a_change_and_daily() {
        let mut backups = Backups::default();
        assert!(!backups.is_due(&contents(0), at(0)), "there is nothing in the pool");
        assert!(backups.is_due(&contents(1), at(0)));
        backups.note(contents(1), Ok(()), at(0));
        assert!(!backups.is_due(&contents(2), at(299)), "not one for each snapshot");
        assert!(backups.is_due(&contents(2), at(300)));
        assert!(!backups.is_due(&contents(1), at(300)), "nothing has changed");
        assert!(backups.is_due(&contents(1), at(24 * 3600)));
    }

    #[test]
    fn a_failed_backup_is_retried_and_reported_after_an_hour() {
        let mut backups = Backups::default();
        backups.note(contents(0), Err("no program".into()), at(0));
        assert!(!backups.is_due(&contents(0), at(299)) && backups.is_due(&contents(0), at(300)));
        backups.note(contents(0), Err("no room".into()), at(3599));
        assert_eq!(backups.finding("nvme", at(3599)), None);
        let finding = backups.finding("nvme", at(3600)).unwrap();
        assert_eq!(finding.code, "pool_not_backed_up");
        assert!(finding.message.contains("no room"), "{}", finding.message);
        backups.note(contents(0), Ok(()), at(3700));
        assert_eq!(backups.finding("nvme", at(90_000)), None);
    }
}
