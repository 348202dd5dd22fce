//! The loop that checks a pool periodically, extends it, and starts the snapshots, removals and metadata backups that are due.

use super::findings::findings;
use super::metadata_backups::Contents;
use super::orphans::orphans;
use super::snapshots::{due, expired, to_seen};
use super::{Copying, Seen, Storage, trouble_before_first_check};
use crate::tasks;
use pgstead_types::record::Record;
use pgstead_types::report::PostgresSeen;
use pgstead_types::storage::{
    ORPHANS_MAX, Orphan, PoolSeen, PoolState, SNAPSHOTS_REPORTED_MAX, SnapshotSeen, StorageSeen,
};
use pgstead_types::{Bytes, Finding, FindingCode, SnapshotId, Tick, Trouble, VolumeId, WallTime};
use pgstead_volumes::{Capability, PoolReport, Support, VolumeError};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// How often a pool is checked. A check runs one or two LVM commands, and a pool takes at least minutes to fill up.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The delay before a failed scheduled snapshot is tried again. In a directory pool, each attempt may cost a full copy.
const TAKE_AGAIN: Duration = Duration::from_secs(60);
/// The shorter interval for a pool that is filling up, or that has a new orphan candidate which may soon get a member or be removed.
const CHECK_INTERVAL_SHORT: Duration = Duration::from_secs(2);

impl Storage {
    /// Returns the pool's free space as of the last check.
    pub fn free(&self) -> Option<Bytes> {
        self.state().storage.as_ref().map(|seen| seen.pool.free)
    }

    /// Returns the problem that a member reports if its pool is full. Until the pool has been checked once, the pool counts as full if the
    /// member is a read-only primary, so that its restrictions stay.
    pub fn trouble(&self, of: &PostgresSeen) -> Option<Trouble> {
        let brimming = match (self.state().fullness.level, of) {
            (Some(level), _) => level?,
            (None, of) => return trouble_before_first_check(of),
        };
        Some(Trouble::PoolFull { brimming })
    }

    /// Returns the pool's state as of the last check, or `None` before the first check.
    pub(super) fn seen(&self) -> Option<StorageSeen> {
        let unseen = PoolSeen {
            name: self.pool.clone(),
            driver: self.volumes.name().to_string(),
            class: self.class.clone(),
            total: Bytes(0),
            used: Bytes(0),
            free: Bytes(0),
            metadata_used: None,
            ballast: Bytes(0),
            copies_at_once: false,
            state: PoolState::Fine,
        };
        self.state().storage_or(unseen)
    }

    pub fn findings(&self) -> Vec<Finding> {
        let seen = self.state().clone();
        let found = seen.storage.iter().flat_map(findings).chain(seen.forecast.finding(&self.pool));
        let not_backed_up = seen.backups.finding(&self.pool, Tick::now());
        let keys = seen.keys.findings(&self.pool);
        let failed = seen.failed.map(|why| {
            Finding::error(
                FindingCode::PoolUnreadable,
                format!("the pool {} cannot be looked at, so its free space is unknown: {why}", self.pool),
            )
        });
        let copying = seen.copying.map(Copying::finding);
        let not_taken = seen.not_taken.into_iter().map(|(cluster, member, why)| {
            let text = format!("a scheduled snapshot is due but was not taken: {why}; it is retried every minute");
            Finding::warning(FindingCode::SnapshotNotTaken, text).on_cluster(cluster).on_member(member)
        });
        found
            .chain(failed)
            .chain(not_backed_up)
            .chain(keys)
            .chain(copying)
            .chain(not_taken)
            .map(|finding| finding.on_node(self.consensus.node()))
            .collect()
    }

    /// Checks the pool periodically until `stop`.
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let mut candidates = BTreeSet::new();
        // Deletions run as a separate task. They may take hours, and the pool's checks must continue meanwhile.
        let mut clearing: Option<JoinHandle<()>> = None;
        // Scheduled snapshots run as a separate task, because a snapshot in a directory pool is a long copy.
        let mut taking: Option<JoinHandle<()>> = None;
        let mut take_from = Tick::now();
        // Metadata backups run as a separate task, because reading a large pool's metadata is slow.
        let mut backing_up: Option<JoinHandle<()>> = None;
        let mut maintaining_keys: Option<JoinHandle<()>> = None;
        loop {
            // Note whether a scheduled snapshot is in progress before listing the pool. The listing may miss a snapshot that finishes
            // meanwhile, which would then seem due and be taken twice.
            let takes = taking.as_ref().is_some_and(|taking| !taking.is_finished());
            let begun = self.state().look;
            let found = match self.check_once(&mut candidates).await {
                Ok((storage, contents)) => {
                    self.maintain_keys_when_due(&mut maintaining_keys);
                    let now = WallTime::now();
                    let (orphans, mut expired) = (storage.orphans.clone(), expired(&storage.snapshots, now));
                    expired.extend(self.removable_rewind_snapshots(&storage, now));
                    let mut due = due(&self.consensus.record(), self.consensus.node(), &storage.snapshots, now);
                    // The list of due snapshots covers the whole node. Keep only those of this pool's volumes.
                    due.retain(|due| contents.has(due.volume));
                    self.back_up_when_due(contents, &mut backing_up);
                    {
                        let mut seen = self.state();
                        seen.fullness.note(&storage.pool.state, Tick::now());
                        seen.forecast.note(storage.pool.used, storage.pool.free, Tick::now(), now);
                        seen.note_check(begun, storage);
                        if due.is_empty() {
                            seen.not_taken.clear();
                        }
                    }
                    if !due.is_empty() && !takes && Tick::now() >= take_from {
                        take_from = Tick::now() + TAKE_AGAIN;
                        let storage = self.clone();
                        taking = Some(tasks::spawn(async move { storage.take_scheduled(due, now).await }));
                    }
                    if !(orphans.is_empty() && expired.is_empty())
                        && clearing.as_ref().is_none_or(JoinHandle::is_finished)
                    {
                        let storage = self.clone();
                        clearing = Some(tasks::spawn(async move { storage.clear_all(orphans, expired).await }));
                    }
                    true
                }
                Err(error) => {
                    let why = crate::error_chain::chain(&error);
                    tracing::warn!(pool = %self.pool, %why, "cannot check the pool");
                    let mut seen = self.state();
                    if seen.failed.is_none() {
                        seen.look += 1;
                    }
                    seen.failed = Some(why);
                    false
                }
            };
            let told = self.state().storage.as_ref().map_or(0, |seen| seen.orphans.len());
            let filling = {
                let seen = self.state();
                let fine = |storage: &StorageSeen| storage.pool.state == PoolState::Fine;
                !seen.storage.as_ref().is_none_or(fine) || seen.fullness.level.flatten().is_some()
            };
            let wait =
                if found && (candidates.len() > told || filling) { CHECK_INTERVAL_SHORT } else { CHECK_INTERVAL };
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => {
                    for task in clearing.into_iter().chain(taking).chain(backing_up).chain(maintaining_keys) {
                        task.abort();
                    }
                    return;
                }
                () = self.look.notified() => {}
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Checks the pool once. An orphan is reported only if the previous check found it too. `candidates` carries the orphans between
    /// checks.
    async fn check_once(
        &self,
        candidates: &mut BTreeSet<(VolumeId, String)>,
    ) -> Result<(StorageSeen, Contents), VolumeError> {
        let mut look = self.volumes.report().await?;
        if look.needs_extension {
            match self.volumes.extend_pool().await {
                Ok(None) => {}
                Ok(Some(now)) => {
                    tracing::info!(pool = %self.pool, %now, "the pool has grown");
                    look = self.volumes.report().await?;
                }
                Err(error) => {
                    let why = crate::error_chain::chain(&error);
                    tracing::warn!(pool = %self.pool, %why, "the pool is getting full and cannot be extended");
                }
            }
        }
        let PoolReport { usage, inventory, snapshots, .. } = look;
        // Read the record after listing the pool's volumes. Otherwise a volume that was just created for a new member could look like an
        // orphan.
        let mut orphans = match self.known() {
            Some(record) => {
                let mut orphans = orphans(&record, self.consensus.node(), &inventory);
                let found: BTreeSet<_> = orphans.iter().map(|orphan| (orphan.id, orphan.path.clone())).collect();
                orphans.retain(|orphan| candidates.contains(&(orphan.id, orphan.path.clone())));
                *candidates = found;
                orphans
            }
            // This node's copy of the record may be outdated, and cannot tell which volumes belong to no member. Keep the previous list of
            // orphaned volumes.
            None => self.state().storage.as_ref().map(|seen| seen.orphans.clone()).unwrap_or_default(),
        };
        orphans.truncate(ORPHANS_MAX);
        let mut snapshots: Vec<SnapshotSeen> = snapshots.into_iter().map(to_seen).collect();
        let contents = Contents::new(usage.total, &inventory, &snapshots);
        snapshots.drain(..snapshots.len().saturating_sub(SNAPSHOTS_REPORTED_MAX));
        let pool = PoolSeen {
            name: self.pool.clone(),
            driver: self.volumes.name().to_string(),
            class: self.class.clone(),
            total: usage.total,
            used: usage.used,
            free: usage.free,
            metadata_used: usage.metadata_used.and_then(|used| u16::try_from(used.hundredths()).ok()),
            ballast: usage.ballast,
            copies_at_once: self.volumes.support(Capability::CopyAtOnce) == Support::Offered,
            state: usage.state,
        };
        Ok((StorageSeen { pool, others: Vec::new(), orphans, snapshots }, contents))
    }

    /// Returns the record if it can be assumed to be current, which needs a deployment and a known Raft leader.
    pub(super) fn known(&self) -> Option<Arc<Record>> {
        let record = self.consensus.record();
        (record.deployment.is_some() && self.consensus.leadership().leader.is_some()).then_some(record)
    }

    async fn clear_all(&self, orphans: Vec<Orphan>, expired: Vec<SnapshotId>) {
        let mut cleared = false;
        for id in expired {
            if self.fork_of(id).is_some() {
                continue;
            }
            match self.volumes.remove_snapshot(id).await {
                Ok(_) => {
                    tracing::info!(snapshot = %id, "removed an expired snapshot");
                    cleared = true;
                }
                Err(error) => {
                    let why = crate::error_chain::chain(&error);
                    tracing::warn!(snapshot = %id, %why, "cannot remove an expired snapshot");
                }
            }
        }
        for orphan in orphans {
            match self.clear(&orphan).await {
                Ok(true) => {
                    tracing::info!(volume = %orphan.id, "removed the remains of a volume that belongs to no member");
                    cleared = true;
                }
                Ok(false) => {}
                Err(error) => {
                    let why = crate::error_chain::chain(&error);
                    tracing::warn!(volume = %orphan.id, %why, "cannot remove the remains of a volume that belongs to no member");
                }
            }
        }
        if cleared {
            self.look.notify_one();
        }
    }

    /// Updates the pool's cached state after this node has changed the pool, so that reports show the change before the next periodic
    /// check.
    pub(super) fn change_seen(&self, change: impl FnOnce(&mut StorageSeen)) {
        let mut seen = self.state();
        if let Some(storage) = &mut seen.storage {
            change(storage);
            seen.look += 1;
        }
        drop(seen);
        self.news.notify_one();
    }

    pub(super) fn state(&self) -> std::sync::MutexGuard<'_, Seen> {
        self.seen.lock().expect("nothing panics while it holds what was seen")
    }
}
