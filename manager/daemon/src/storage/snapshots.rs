//! Takes snapshots of this node's volumes: on request, on schedule, for forks and before rewinds. If the storage has no snapshots, the
//! running Postgres is copied. Snapshots of a data volume and its WAL volume are kept only if the WAL covers the data.

use super::{Copying, Storage, orphans};
use crate::tasks;
use pgstead_types::record::{ClusterRecord, EpochConfig, MemberRecord, Record};
use pgstead_types::report::PostgresSeen;
use pgstead_types::snapshot_schedule::SnapshotSchedule;
use pgstead_types::storage::{PoolState, SnapshotSeen, SnapshotWhy, StorageSeen};
use pgstead_types::{ClusterId, MemberId, NodeId, SnapshotId, VolumeId, WallTime};
use pgstead_volumes::{Capability, NewSnapshot, Snapshot, Snapshotted, Support, ToFill, VolumeError, VolumeTags};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use uuid::Uuid;

/// How long the snapshot from before a rewind is kept, so that an operator can inspect the discarded commits.
const KEPT_BEFORE_REWIND: Duration = Duration::from_secs(24 * 3600);
const REWIND_SNAPSHOTS_PER_VOLUME: usize = 2;
const FAILED_COPIES_KEPT: usize = 100;
/// The number of attempts to get matching snapshots of data and WAL. Each takes under a second, and checkpoints that remove WAL do not come
/// that often.
const TRIES: usize = 5;

/// The controller's request to a node for a snapshot.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct SnapshotRequest {
    pub id: SnapshotId,
    pub cluster: ClusterId,
    pub member: MemberId,
    /// The snapshot's lifetime in seconds, by the clock of its node. Without it the snapshot never expires.
    pub keep_s: Option<u64>,
    /// Whether the snapshot is requested as the starting data of a fork.
    #[serde(default)]
    pub fork: bool,
    /// If set, the snapshot is taken of this orphaned volume, which once belonged to the member, instead of the member's current volume.
    #[serde(default)]
    pub orphan: Option<VolumeId>,
}

/// Why a snapshot was not taken or removed.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Volume(#[from] VolumeError),
}

/// Clears the progress of a snapshot copy when dropped, however the copy ended.
struct CopyProgressGuard<'a>(&'a Storage);

impl Drop for CopyProgressGuard<'_> {
    fn drop(&mut self) {
        self.0.state().copying = None;
    }
}

impl Storage {
    /// Takes a snapshot of a member's volume before `pg_rewind` overwrites it. Repeating the call with the same id changes nothing.
    pub async fn keep_before_rewind(&self, id: SnapshotId, member: &MemberRecord) -> Result<(), SnapshotError> {
        let of = member.volume;
        // If the storage has no native snapshots, do not imitate one by copying files. The caller then makes a safety copy on the volume
        // itself, which protects the data as well and whose space is accounted for.
        if let Support::Unsupported { why } = self.volumes.support(Capability::Snapshot) {
            return Err(SnapshotError::Refused(why.to_string()));
        }
        let expires = Some(WallTime::now().plus(KEPT_BEFORE_REWIND));
        let new = NewSnapshot { id, of, why: SnapshotWhy::Rewind, expires };
        // Spawn the work, because the member's task may be cancelled, which would leave half a snapshot.
        let (storage, whose) = (self.clone(), member.id);
        let taken = tasks::spawn(async move { storage.take_with_matching_wal(new, whose).await });
        match taken.await.map_err(|error| SnapshotError::Refused(error.to_string()))?? {
            Snapshotted::Made(snapshot) | Snapshotted::AlreadyThere(snapshot) => {
                tracing::info!(snapshot = %id, volume = %of, "took a snapshot before a rewind");
                self.change_seen(|seen| {
                    seen.snapshots.retain(|held| held.id != id);
                    seen.snapshots.push(to_seen(snapshot));
                });
                Ok(())
            }
            Snapshotted::Refused(why) => Err(SnapshotError::Refused(why.to_string())),
            Snapshotted::NotThere | Snapshotted::ToFill(_) | Snapshotted::ToCheck(_) => {
                Err(SnapshotError::Refused("its storage cannot take a snapshot of it".into()))
            }
        }
    }

    /// Records whether a volume's member streams or leads again. The snapshots from before its rewinds may then be removed.
    pub fn note_settled(&self, of: VolumeId, settled: bool) {
        let mut seen = self.state();
        match settled {
            true => _ = seen.settled.insert(of),
            false => _ = seen.settled.remove(&of),
        }
    }

    /// Returns the snapshots from before rewinds that can be removed. A healthy member's snapshot goes when it expires, when newer ones
    /// exist, or when the pool is nearly full. Any other goes only if the pool is full and other members have the cluster's data.
    pub(super) fn removable_rewind_snapshots(&self, storage: &StorageSeen, now: WallTime) -> Vec<SnapshotId> {
        let settled = self.state().settled.clone();
        let record = self.consensus.record();
        let crowded = !matches!(storage.pool.state, PoolState::Fine | PoolState::Unwell { .. });
        let full = matches!(storage.pool.state, PoolState::Full { .. } | PoolState::Brimming { .. });
        let rewound = || storage.snapshots.iter().filter(|held| held.why == SnapshotWhy::Rewind);
        let goes = |held: &&SnapshotSeen| {
            let newer = rewound().filter(|other| other.volume == held.volume && other.id > held.id).count();
            let over = crowded || newer >= REWIND_SNAPSHOTS_PER_VOLUME || held.expires.is_some_and(|at| at <= now);
            match settled.contains(&held.volume) {
                true => over,
                false => full && record.clusters.get(&held.cluster).is_some_and(other_members_have_the_data),
            }
        };
        rewound().filter(goes).map(|held| held.id).collect()
    }

    /// Takes the scheduled snapshots of the leaders on this node. A new leader has no snapshot of its own, so its first is due at once.
    pub(super) async fn take_scheduled(&self, all: Vec<Due>, now: WallTime) {
        let mut not_taken = Vec::new();
        for due in all {
            let new = NewSnapshot {
                id: SnapshotId::from_uuid(Uuid::now_v7()),
                of: due.volume,
                why: SnapshotWhy::Scheduled,
                expires: Some(now.plus(due.keep)),
            };
            match self.taken(new, due.member).await {
                Ok(snapshot) => self.change_seen(|seen| seen.snapshots.push(snapshot)),
                Err(why) => not_taken.push((due.cluster, due.member, crate::error_chain::chain(&why))),
            }
        }
        self.state().not_taken = not_taken;
        self.news.notify_one();
    }

    /// Takes a snapshot of a member's volume. Repeating the request with the same id returns the existing snapshot.
    pub async fn snapshot(&self, asked: SnapshotRequest) -> Result<SnapshotSeen, SnapshotError> {
        if let Some(volume) = asked.orphan {
            return self.snapshot_of_orphan(asked, volume).await;
        }
        let record = self.consensus.record();
        let held = record.clusters.get(&asked.cluster).and_then(|cluster| cluster.members.get(&asked.member));
        let member = held.filter(|member| member.node == self.consensus.node());
        let member = member.ok_or_else(|| SnapshotError::Refused("the member is not on this node".into()))?;
        let expires = asked.keep_s.map(|keep| WallTime::now().plus(Duration::from_secs(keep)));
        if asked.fork {
            let checked = self.instances.check_self_contained(asked.member).await;
            checked
                .map_err(|why| SnapshotError::Refused(format!("its data cannot become another cluster's: {why}")))?;
        }
        let why = if asked.fork { SnapshotWhy::Fork } else { SnapshotWhy::Asked };
        let new = NewSnapshot { id: asked.id, of: member.volume, why, expires };
        let snapshot = match record.clusters.get(&asked.cluster).filter(|cluster| cluster.is_kept_by_upgrade()) {
            Some(kept) => self.taken_while_stopped(new, kept, asked.member).await?,
            None => self.taken(new, asked.member).await?,
        };
        self.change_seen(|seen| {
            seen.snapshots.retain(|held| held.id != snapshot.id);
            seen.snapshots.push(snapshot.clone());
        });
        Ok(snapshot)
    }

    /// Takes a snapshot of an orphaned volume. No Postgres runs on it, so its files do not change during a copy.
    async fn snapshot_of_orphan(&self, asked: SnapshotRequest, of: VolumeId) -> Result<SnapshotSeen, SnapshotError> {
        let inventory = self.volumes.list().await?;
        let all = orphans::orphans(&self.consensus.record(), self.consensus.node(), &inventory);
        let tags = VolumeTags { deployment: self.deployment, cluster: asked.cluster, member: asked.member };
        let is_left = all.iter().any(|orphan| orphan.id == of) && !self.instances.has(asked.member);
        if !is_left || !inventory.volumes.iter().any(|volume| volume.id == of && volume.tags == tags) {
            let why = format!("volume {of} is not on this node, or was not left behind by a member of the cluster");
            return Err(SnapshotError::Refused(why));
        }
        let expires = asked.keep_s.map(|keep| WallTime::now().plus(Duration::from_secs(keep)));
        let new = NewSnapshot { id: asked.id, of, why: SnapshotWhy::Asked, expires };
        let storage = self.clone();
        let taken = tasks::spawn(async move {
            let _turn = storage.copy_turn().await;
            storage.take_at_rest(new, tags).await
        });
        let taken = to_seen(taken.await.map_err(|error| SnapshotError::Refused(error.to_string()))??);
        self.change_seen(|seen| {
            seen.snapshots.retain(|held| held.id != taken.id);
            seen.snapshots.push(taken.clone());
        });
        Ok(taken)
    }

    /// Takes a snapshot of a member of a kept cluster. Its Postgres starts only in a later epoch, so the same epoch afterwards proves that
    /// no file has changed during a copy.
    async fn taken_while_stopped(
        &self,
        new: NewSnapshot,
        kept: &ClusterRecord,
        member: MemberId,
    ) -> Result<SnapshotSeen, SnapshotError> {
        let instance = self.instances.get(member).map_err(SnapshotError::Refused)?;
        if !matches!(instance.probe().await, PostgresSeen::Down { .. }) {
            return Err(SnapshotError::Refused("the member is still stopping; try again in a moment".into()));
        }
        let (storage, epoch) = (self.clone(), kept.epoch);
        let tags = VolumeTags { deployment: self.deployment, cluster: kept.id, member };
        let taken = tasks::spawn(async move {
            let _turn = storage.copy_turn().await;
            let taken = storage.take_at_rest(new, tags).await?;
            if storage.consensus.record().clusters.get(&tags.cluster).is_some_and(|held| held.epoch == epoch) {
                return Ok(to_seen(taken));
            }
            storage.volumes.remove_snapshot(taken.id).await?;
            Err(SnapshotError::Refused("the cluster was started or removed meanwhile; try again".into()))
        });
        taken.await.map_err(|error| SnapshotError::Refused(error.to_string()))?
    }

    async fn take_at_rest(&self, new: NewSnapshot, whose: VolumeTags) -> Result<Snapshot, SnapshotError> {
        let id = new.id;
        match self.volumes.snapshot(new).await? {
            Snapshotted::Made(snapshot) | Snapshotted::AlreadyThere(snapshot) => Ok(snapshot),
            Snapshotted::ToCheck(_) => Ok(self.volumes.finish_snapshot(id).await?),
            Snapshotted::ToFill(ToFill { from, into }) => {
                let free = self.volumes.usage().await?.free;
                let _progress_guard = CopyProgressGuard(self);
                let progress = |percent| self.report_copy_progress(whose.cluster, whose.member, percent);
                if let Err(error) = pgstead_replication::copy_directory(&from, &into, free, &progress).await {
                    self.volumes.remove_snapshot(id).await?;
                    return Err(SnapshotError::Refused(format!(
                        "it cannot be copied: {}",
                        crate::error_chain::chain(&error)
                    )));
                }
                Ok(self.volumes.finish_snapshot(id).await?)
            }
            Snapshotted::NotThere => Err(SnapshotError::Refused("the volume is gone".into())),
            Snapshotted::Refused(why) => Err(SnapshotError::Refused(why.to_string())),
        }
    }

    fn report_copy_progress(&self, cluster: ClusterId, member: MemberId, percent: u8) {
        self.state().copying = Some(Copying { cluster, member, percent });
    }

    /// Waits for the lock that allows one copy of a whole volume at a time.
    pub async fn copy_turn(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.copies).lock_owned().await
    }

    /// Takes a snapshot on its own task, so that it completes even if the caller drops the future.
    async fn taken(&self, new: NewSnapshot, member: MemberId) -> Result<SnapshotSeen, SnapshotError> {
        let storage = self.clone();
        let taken = tasks::spawn(async move {
            let (id, turn) = (new.id, storage.copy_turn().await);
            // If copying the data for this snapshot id has already failed, return that error. A caller that missed the error and repeats
            // its request must not start the copy again.
            if let Some(why) = storage.state().failed_copies.get(&id) {
                return Err(SnapshotError::Refused(why.clone()));
            }
            let taken = storage.take(new, member).await;
            drop(turn);
            taken
        });
        taken.await.map_err(|error| SnapshotError::Refused(error.to_string()))?
    }

    /// Takes a snapshot whose WAL covers its data. A separate WAL volume is snapshotted after the data, and a checkpoint in between may
    /// remove WAL that the data needs. Such a snapshot is discarded and taken again.
    async fn take_with_matching_wal(&self, new: NewSnapshot, member: MemberId) -> Result<Snapshotted, SnapshotError> {
        for _ in 0..TRIES {
            let needed = self.instances.wal_needed(member).await.map_err(SnapshotError::Refused)?;
            let taken = match self.volumes.snapshot(new.clone()).await? {
                Snapshotted::ToCheck(taken) => taken,
                other => return Ok(other),
            };
            let fits = match needed {
                // The volume has no Postgres data yet, so its snapshot needs no WAL and is valid as it is.
                None => Ok(true),
                Some(needed) => self.instances.still_has_wal(member, &needed).await,
            };
            if matches!(fits, Ok(true)) {
                return Ok(Snapshotted::Made(self.volumes.finish_snapshot(taken.id).await?));
            }
            self.volumes.remove_snapshot(taken.id).await?;
            fits.map_err(SnapshotError::Refused)?;
            tracing::info!(snapshot = %taken.id, volume = %taken.of, "WAL was removed while a snapshot was being taken; taking it again");
        }
        let why = "each time it was taken, Postgres removed WAL or started a new timeline before the snapshot of the WAL \
             volume; try again";
        Err(SnapshotError::Refused(why.into()))
    }

    async fn take(&self, new: NewSnapshot, member: MemberId) -> Result<SnapshotSeen, SnapshotError> {
        let (id, of) = (new.id, new.of);
        let taken = |snapshot: Snapshot| {
            tracing::info!(snapshot = %snapshot.id, volume = %snapshot.of, why = %snapshot.why, "took a snapshot");
            Ok(to_seen(snapshot))
        };
        match self.take_with_matching_wal(new, member).await? {
            Snapshotted::Made(snapshot) | Snapshotted::ToCheck(snapshot) => taken(snapshot),
            // The driver cannot snapshot a volume in use, so copy the running Postgres into the snapshot's directory.
            Snapshotted::ToFill(ToFill { into, .. }) => {
                let free = self.volumes.usage().await?.free;
                let cluster = self
                    .consensus
                    .record()
                    .clusters
                    .values()
                    .find(|held| held.members.contains_key(&member))
                    .map(|held| held.id);
                let copied = {
                    let _progress_guard = CopyProgressGuard(self);
                    let progress = |percent| {
                        if let Some(cluster) = cluster {
                            self.report_copy_progress(cluster, member, percent)
                        }
                    };
                    self.instances.copy_running(member, &into, free, &progress).await
                };
                let finished = match copied {
                    Ok(()) => self.volumes.finish_snapshot(id).await.map_err(|error| crate::error_chain::chain(&error)),
                    Err(why) => Err(why),
                };
                match finished {
                    Ok(snapshot) => taken(snapshot),
                    Err(why) => {
                        self.volumes.remove_snapshot(id).await?;
                        let why = format!("its data cannot be copied: {why}");
                        let failed = &mut self.state().failed_copies;
                        failed.insert(id, why.clone());
                        if failed.len() > FAILED_COPIES_KEPT {
                            failed.pop_first();
                        }
                        Err(SnapshotError::Refused(why))
                    }
                }
            }
            Snapshotted::AlreadyThere(snapshot) if snapshot.of != of => Err(SnapshotError::Refused(format!(
                "snapshot {id} is there already and belongs to another volume; expected a new id"
            ))),
            Snapshotted::AlreadyThere(snapshot) => Ok(to_seen(snapshot)),
            Snapshotted::NotThere => Err(SnapshotError::Refused("the member has no volume yet".into())),
            Snapshotted::Refused(why) => Err(SnapshotError::Refused(why.to_string())),
        }
    }

    /// Returns the name of a cluster that is being forked from this snapshot, if any.
    pub(super) fn fork_of(&self, id: SnapshotId) -> Option<String> {
        self.consensus.record().forks_of(id).next().map(|fork| fork.spec.name.clone())
    }

    /// Removes a snapshot that was taken for a fork, once the fork exists. If the removal fails, the snapshot expires later.
    pub async fn discard_used(&self, id: SnapshotId) {
        let removed = async {
            let taken = self.volumes.snapshots().await?;
            if self.consensus.record().forks_of(id).count() > 1 {
                return Ok(false);
            }
            match taken.iter().any(|snapshot| snapshot.id == id && snapshot.why == SnapshotWhy::Fork) {
                true => self.volumes.remove_snapshot(id).await,
                false => Ok(false),
            }
        };
        match removed.await {
            Ok(true) => self.change_seen(|seen| seen.snapshots.retain(|snapshot| snapshot.id != id)),
            Ok(false) => {}
            Err(error) => {
                let why = crate::error_chain::chain(&error);
                tracing::warn!(snapshot = %id, %why, "cannot remove the snapshot that a fork was made from");
            }
        }
    }

    /// Deletes a snapshot in this pool on an operator's request, and returns whether it existed.
    pub async fn remove_snapshot(&self, id: SnapshotId) -> Result<bool, SnapshotError> {
        if let Some(fork) = self.fork_of(id) {
            let why =
                format!("cluster {fork} is being created from snapshot {id}; wait until it is serving, or delete it");
            return Err(SnapshotError::Refused(why));
        }
        let gone = self.volumes.remove_snapshot(id).await?;
        if gone {
            tracing::info!(snapshot = %id, "a person has removed a snapshot");
        }
        self.change_seen(|seen| seen.snapshots.retain(|snapshot| snapshot.id != id));
        Ok(gone)
    }
}

pub(super) fn expired(snapshots: &[SnapshotSeen], now: WallTime) -> Vec<SnapshotId> {
    // The snapshot that is taken before a rewind does not expire by time alone. It is removed elsewhere, depending on the member's health.
    let by_time = snapshots.iter().filter(|seen| seen.why != SnapshotWhy::Rewind);
    by_time.filter(|seen| seen.expires.is_some_and(|at| at <= now)).map(|seen| seen.id).collect()
}

/// A scheduled snapshot that is due.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Due {
    cluster: ClusterId,
    member: MemberId,
    pub volume: VolumeId,
    keep: Duration,
}

pub(super) fn due(record: &Record, node: NodeId, taken: &[SnapshotSeen], now: WallTime) -> Vec<Due> {
    let led = record.clusters_on(node).filter_map(|(cluster, _)| {
        let SnapshotSchedule::Every { every, keep } = cluster.spec.snapshots else { return None };
        let leader = cluster.leadership.leader().filter(|_| cluster.is_confirmed() && cluster.deleted().is_none())?;
        let member = cluster.members.get(&leader).filter(|member| member.node == node)?;
        Some((Due { cluster: cluster.id, member: leader, volume: member.volume, keep }, every))
    });
    let of_it = |due: &Due| {
        let volume = due.volume;
        let scheduled = move |seen: &&SnapshotSeen| seen.volume == volume && seen.why == SnapshotWhy::Scheduled;
        taken.iter().filter(scheduled).map(|seen| seen.created)
    };
    led.filter(|(due, every)| is_time(of_it(due), *every, now)).map(|(due, _)| due).collect()
}

/// Returns whether other members have the cluster's data: the leader is confirmed, and has not fallen back to committing without a standby.
fn other_members_have_the_data(cluster: &ClusterRecord) -> bool {
    let alone = |config: &EpochConfig| config.commits_without_standby() && !config.asynchronous;
    cluster.is_confirmed() && cluster.config().is_some_and(|config| !alone(config))
}

fn is_time(taken: impl Iterator<Item = WallTime>, every: Duration, now: WallTime) -> bool {
    // Ignore snapshots from the future, which were taken before the clock was set back. They still expire normally.
    taken.filter(|at| *at <= now).max().is_none_or(|last| last.plus(every) <= now)
}

pub(super) fn to_seen(snapshot: Snapshot) -> SnapshotSeen {
    let Snapshot { id, of, tags, why, created, expires, size } = snapshot;
    SnapshotSeen { id, volume: of, cluster: tags.cluster, member: tags.member, why, created, expires, size }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_due_when_the_last_is_old_enough_whatever_the_clock_has_done() {
        let hour = Duration::from_secs(3600);
        let at = |hours: i64| WallTime(hours * 3_600_000);
        let due = |taken: &[i64], now: i64| is_time(taken.iter().map(|hours| at(*hours)), hour * 6, at(now));
        assert!(due(&[], 100));
        assert!(due(&[80, 94], 100));
        assert!(!due(&[80, 95], 100));
        assert!(due(&[120], 100), "taken before the clock was put back");
        assert!(!due(&[120, 99], 100));
    }
}
