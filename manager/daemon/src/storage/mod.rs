//! Checks this node's pools periodically for free space and for volumes that belong to no member. A member's own task creates and removes
//! its volume. This module does the work that needs a view of the whole pool.

mod check_pool;
mod fill_forecast;
mod findings;
mod key_rotation;
pub mod metadata_backups;
mod orphans;
mod pool_opening;
mod pools;
mod snapshots;
mod upkeep;

use key_rotation::Keys;
pub use orphans::RemoveError;
pub use pool_opening::OpeningDriver;
pub use pools::Pools;
pub use snapshots::SnapshotRequest;

use crate::member_state::instances::Instances;
use metadata_backups::Backups;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::report::{ClientAccess, PostgresSeen};
use pgstead_types::storage::{PoolSeen, PoolState, StorageSeen};
use pgstead_types::{ClusterId, DeploymentId, Finding, FindingCode, MemberId, SnapshotId, Tick, Trouble, VolumeId};
use pgstead_volumes::VolumeDriver;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, Notify};

/// A full pool counts as no longer full after it has had free space for this long.
const ROOM_AGAIN: Duration = Duration::from_secs(10);

/// One pool of this node, with its driver and its last observed state. Cloning is cheap, and all clones share the state.
#[derive(Clone)]
pub struct Storage {
    pub volumes: Arc<dyn VolumeDriver>,
    pub consensus: Consensus<TokioRuntime>,
    pub instances: Instances,
    pub deployment: DeploymentId,
    pub pool: String,
    pub class: String,
    pub seen: Arc<Mutex<Seen>>,
    pub look: Arc<Notify>,
    /// Notified when the pool's observed state changes. All pools of a node share it.
    pub news: Arc<Notify>,
    /// Allows one copy of a whole volume at a time. Two concurrent copies would both count on the same free space.
    pub copies: Arc<AsyncMutex<()>>,
    /// The directory for backups of the pool's metadata and LUKS headers.
    pub backups: PathBuf,
}

/// The pool's state as of the last check.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// Counts the updates of this state, so that readers can detect a change.
    look: u64,
    storage: Option<StorageSeen>,
    /// The error of the last check, if it failed.
    failed: Option<String>,
    /// The clusters and members whose scheduled snapshot could not be taken, each with the error.
    not_taken: Vec<(ClusterId, MemberId, String)>,
    /// How full the pool is reported to be in its members' reports. The level rises at once, and falls only after a delay.
    fullness: Fullness,
    forecast: fill_forecast::FillForecast,
    /// The volumes whose members stream or lead again, so that the snapshots from before their rewinds may be removed.
    settled: BTreeSet<VolumeId>,
    /// The member whose data is being copied now, for a snapshot in a directory pool.
    copying: Option<Copying>,
    /// The errors of recent snapshot copies that failed.
    failed_copies: BTreeMap<SnapshotId, String>,
    backups: Backups,
    keys: Keys,
}

impl Seen {
    /// Stores the result of a pool check. `begun` is the value of the update counter `look` when the check began. If the counter has moved
    /// since, the stored lists of snapshots and orphans are newer than the check's, and are kept.
    fn note_check(&mut self, begun: u64, mut found: StorageSeen) {
        if let Some(newer) = self.storage.take().filter(|_| self.look != begun) {
            (found.snapshots, found.orphans) = (newer.snapshots, newer.orphans);
        }
        self.look += 1;
        (self.storage, self.failed) = (Some(found), None);
    }

    /// Returns the pool's state for the node's report. If the last check failed, the pool is reported as unhealthy, with its last known
    /// state, or with the placeholder `unseen` if no check ever succeeded.
    fn storage_or(&self, unseen: PoolSeen) -> Option<StorageSeen> {
        let Some(why) = &self.failed else { return self.storage.clone() };
        let nothing = StorageSeen { pool: unseen, others: Vec::new(), orphans: Vec::new(), snapshots: Vec::new() };
        let mut storage = self.storage.clone().unwrap_or(nothing);
        // The pool's last check failed. Report its last known volumes and snapshots, but mark the pool as unhealthy.
        storage.pool.state = PoolState::Unwell { why: why.clone() };
        Some(storage)
    }
}

/// How full a pool is, with hysteresis. A leader on a full pool restricts its clients, so without hysteresis, short-lived files would
/// switch those restrictions on and off in quick succession.
#[derive(Clone, Copy, Debug, Default)]
struct Fullness {
    /// How full the pool is: `None` before the first check, `Some(None)` with free space, `Some(Some(false))` for `PoolState::Full`, and
    /// `Some(Some(true))` for the higher level `PoolState::Brimming`.
    level: Option<Option<bool>>,
    lower_since: Option<Tick>,
}

impl Fullness {
    fn note(&mut self, state: &PoolState, now: Tick) {
        let seen = match state {
            PoolState::Fine | PoolState::NearlyFull { .. } => None,
            PoolState::Full { .. } => Some(false),
            PoolState::Brimming { .. } => Some(true),
            // A pool that has become unhealthy keeps its last level of fullness, because a fault does not free any space.
            PoolState::Unwell { .. } => return,
        };
        let Some(level) = self.level.filter(|level| seen < *level) else {
            *self = Self { level: Some(seen), lower_since: None };
            return;
        };
        let since = *self.lower_since.get_or_insert(now);
        let level = if now.since(since) >= ROOM_AGAIN { seen } else { level };
        *self = Self { level: Some(level), lower_since: self.lower_since.filter(|_| level != seen) };
    }
}

/// Guesses whether a pool is full before it has been checked once. It counts as full if the member is a read-only primary, so that a
/// restart of the daemon does not lift the leader's restrictions.
fn trouble_before_first_check(of: &PostgresSeen) -> Option<Trouble> {
    let PostgresSeen::Primary(primary) = of else { return None };
    primary.read_only.then_some(Trouble::PoolFull { brimming: primary.access == ClientAccess::Holding })
}

/// The progress of a snapshot that is being copied, for the finding `copying`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Copying {
    cluster: ClusterId,
    member: MemberId,
    percent: u8,
}

impl Copying {
    pub fn finding(self) -> Finding {
        let text =
            format!("its data is being copied, because its storage cannot take a snapshot at once: {} %", self.percent);
        Finding::info(FindingCode::Copying, text).on_cluster(self.cluster).on_member(self.member)
    }
}

#[cfg(test)]
mod tests {
    use super::findings::findings;
    use super::orphans::orphans;
    use super::*;
    use pgstead_types::NodeId;
    use pgstead_types::record::Record;
    use pgstead_types::{Bytes, WallTime};
    use pgstead_volumes::{Inventory, Owner, Stray, StrayKind, Volume, VolumeTags};

    fn inventory() -> Inventory {
        let tags = VolumeTags {
            deployment: DeploymentId::from_u128(1),
            cluster: ClusterId::from_u128(2),
            member: MemberId::from_u128(3),
        };
        let volume = Volume {
            id: VolumeId::from_u128(30),
            tags,
            size: None,
            owner: Owner { uid: 1, gid: 1 },
            created: WallTime(0),
            path: "/p/30/data".into(),
            wal: None,
        };
        let stray = |id, kind| Stray { id: VolumeId::from_u128(id), path: format!("/p/{id}").into(), kind };
        let strays = vec![
            stray(20, StrayKind::Unfinished),
            stray(10, StrayKind::SetAside { tags: Some(tags) }),
            stray(11, StrayKind::Unreadable { why: "no tags".into() }),
        ];
        Inventory { volumes: vec![volume], strays }
    }

    fn pool(state: PoolState) -> PoolSeen {
        PoolSeen {
            name: "p".into(),
            driver: "lvm".into(),
            class: "default".into(),
            total: Bytes(100),
            used: Bytes(96),
            free: Bytes(4),
            metadata_used: Some(1200),
            ballast: Bytes(0),
            copies_at_once: false,
            state,
        }
    }

    #[test]
    fn a_pool_whose_check_fails_is_reported_as_unhealthy() {
        let seen =
            StorageSeen { pool: pool(PoolState::Fine), others: Vec::new(), orphans: Vec::new(), snapshots: Vec::new() };
        let mut all = Seen { storage: Some(seen.clone()), ..Seen::default() };
        assert_eq!(all.storage_or(pool(PoolState::Fine)), Some(seen));
        all.failed = Some("its disk is gone".into());
        let unwell = pool(PoolState::Unwell { why: "its disk is gone".into() });
        for storage in [all.storage.clone(), None] {
            let told = Seen { storage, ..all.clone() }.storage_or(pool(PoolState::Fine)).expect("there was a look");
            assert_eq!(told.pool, unwell);
        }
    }

    #[test]
    fn a_check_does_not_undo_changes_made_while_it_ran() {
        let orphans = orphans(&Record::default(), NodeId::from_u128(1), &inventory());
        let before = StorageSeen { pool: pool(PoolState::Fine), others: Vec::new(), orphans, snapshots: Vec::new() };
        let removed = StorageSeen { orphans: Vec::new(), ..before.clone() };
        let mut seen = Seen { look: 2, storage: Some(removed.clone()), ..Seen::default() };
        seen.note_check(1, before.clone());
        assert_eq!(seen.storage, Some(removed));
        seen.note_check(seen.look, before.clone());
        assert_eq!(seen.storage, Some(before));
    }

    #[test]
    fn a_full_pool_is_full_at_once_and_has_room_after_a_while() {
        let full = || PoolState::Full { why: "95 %".into() };
        let at = |ms| Tick::from_millis(ms);
        let mut fullness = Fullness::default();
        assert_eq!(fullness.level, None);
        fullness.note(&full(), at(0));
        assert_eq!(fullness.level, Some(Some(false)));
        fullness.note(&PoolState::Brimming { why: "98 %".into() }, at(1));
        assert_eq!(fullness.level, Some(Some(true)));
        fullness.note(&PoolState::Unwell { why: "needs a check".into() }, at(20_000));
        fullness.note(&PoolState::Fine, at(20_001));
        fullness.note(&full(), at(29_000));
        assert_eq!(fullness.level, Some(Some(true)));
        fullness.note(&PoolState::Fine, at(30_001));
        assert_eq!(fullness.level, Some(None));
        fullness.note(&full(), at(30_002));
        assert_eq!(fullness.level, Some(Some(false)), "at once");
    }

    #[test]
    fn every_unrecorded_volume_is_an_orphan_unless_it_is_unfinished() {
        let all = orphans(&Record::default(), NodeId::from_u128(1), &inventory());
        let ids: Vec<VolumeId> = all.iter().map(|orphan| orphan.id).collect();
        assert_eq!(ids, [10, 11, 30].map(VolumeId::from_u128));
        let pool = pool(PoolState::Full { why: "its data is 96.00 % full".into() });
        let codes: Vec<String> =
            findings(&StorageSeen { pool, others: Vec::new(), orphans: all, snapshots: Vec::new() })
                .into_iter()
                .map(|finding| finding.code.to_string())
                .collect();
        assert_eq!(codes, ["pool_full", "unreadable_volume", "orphaned_volume"]);
    }
}
