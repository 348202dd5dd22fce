//! Sends a cluster's last WAL before it is deleted, and finds the repositories that may not restore all its commits.

use crate::admin_requests::node_backend::NodeBackend;
use pgstead_types::backups::{ArchiveSeen, BackupNote, Moment};
use pgstead_types::{ClusterId, Tick, WallTime};
use std::time::Duration;

/// The time limit for sending the last WAL. It is shorter than the time that a client waits for the answer to a deletion.
const SEND_TIME_MAX: Duration = Duration::from_secs(10);
/// A repository's WAL is taken to have a gap if its latest restorable time is this much earlier than the moment when the leader last sent
/// all its WAL. The restorable time is by the leader's clock, so a smaller value would mistake clock skew for a gap.
const GAP_MIN: Duration = Duration::from_secs(20);

pub async fn send(backend: &NodeBackend, cluster: ClusterId) -> Vec<BackupNote> {
    let record = backend.consensus.record();
    // Send no final WAL for a cluster that has never had a primary: it has no commits of its own to save before its deletion.
    let held = record.clusters.get(&cluster).filter(|held| held.check_active().is_ok() && !held.begins());
    // A sleeping cluster has sent its last commit before it stopped.
    let Some(names) = held.filter(|held| !held.is_asleep()).map(|held| &held.spec.repositories) else {
        return Vec::new();
    };
    let flushes = names.iter().map(|name| backend.backups.nodes.flush(cluster, name, SEND_TIME_MAX));
    let flushed = futures::future::join_all(flushes).await;
    let all = backend
        .controller
        .view()
        .map(|view| pgstead_core::reported_archives(&record, &view.observed, Tick::now()))
        .unwrap_or_default();
    let note = |(name, is_flushed): (&String, bool)| {
        let seen = all.iter().find(|seen| (seen.cluster, &seen.repository) == (cluster, name));
        let is_complete = is_flushed && seen.is_some_and(|seen| reaches_last_round(seen, WallTime::now().into()));
        let until = seen.and_then(|seen| seen.restorable).map(|range| range.until);
        (!is_complete).then(|| BackupNote::NotBackedUp { repository: name.clone(), until })
    };
    names.iter().zip(flushed).filter_map(note).collect()
}

/// Returns whether the last WAL that was sent is restorable. That needs a backup, and WAL without a gap from that backup on.
fn reaches_last_round(seen: &ArchiveSeen, now: Moment) -> bool {
    seen.restorable.is_some_and(|range| now.since(range.until) < Duration::from_millis(seen.wal_age_ms) + GAP_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::Epoch;
    use pgstead_types::backups::Restorable;

    #[test]
    fn sent_wal_does_not_count_without_a_backup_or_behind_a_gap() {
        let second = |count: i64| Moment(count * 1_000_000);
        let reaches = |until: Option<i64>, wal_age_ms| {
            let restorable = until.map(|until| Restorable { from: second(0), until: second(until) });
            let (cluster, repository) = (ClusterId::from_u128(1), "near".to_string());
            let seen = ArchiveSeen { cluster, epoch: Epoch(1), repository, wal_age_ms, restorable, last_backup: None };
            reaches_last_round(&seen, second(1000))
        };
        assert!(reaches(Some(997), 3000) && reaches(Some(900), 100_000));
        assert!(!reaches(None, 0) && !reaches(Some(900), 3000));
    }
}
