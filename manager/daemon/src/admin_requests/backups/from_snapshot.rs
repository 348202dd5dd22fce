//! Chooses the snapshot from which a restore starts. The controller compares only timestamps, so the snapshot's node must check that the
//! snapshot's WAL ends before the restore target.

use crate::admin_requests::node_backend::NodeBackend;
use crate::backups::detached_threads::in_time;
use pgstead_backups::{Catalog, Repository, next_commit};
use pgstead_core::PlacementRequest;
use pgstead_types::NodeId;
use pgstead_types::backups::Moment;
use pgstead_types::record::{NewCluster, OPERATOR, Restored, Seed};
use pgstead_types::spec::{ClusterSpec, Runtime};
use pgstead_types::storage::{SnapshotSeen, SnapshotWhy};
use std::collections::BTreeSet;

impl NodeBackend {
    /// If a snapshot was taken between the base backup and the target, repeats the placement with the first member on the snapshot's node.
    pub(super) async fn start_at_snapshot(&self, new: &mut NewCluster, restored: &mut Restored) {
        let mut found = self.usable_snapshots(&new.spec, restored);
        if found.is_empty() {
            return;
        }
        let Some((after, before)) = self.snapshot_times(restored).await else { return };
        let is_between = |at: Moment| after <= at && before.is_none_or(|before| at < before);
        found.retain(|(_, snapshot)| is_between(snapshot.created.into()));
        found.sort_by_key(|(_, snapshot)| std::cmp::Reverse(snapshot.created));
        let (of, major, beside) = (restored.cluster, new.postgres_major, &BTreeSet::new());
        for (first, snapshot) in found {
            let placement = PlacementRequest::Fork { of, first, major, beside, is_repair: true };
            let Ok(placed) = self.new_cluster(new.spec.clone(), placement) else { continue };
            let nodes = placed.members.iter().map(|member| member.node);
            if self.check_room(&self.consensus.record(), &new.spec, nodes, restored).is_ok() {
                new.members = placed.members;
                restored.snapshot = Some(Seed { member: snapshot.member, snapshot: snapshot.id });
                return;
            }
        }
    }

    fn usable_snapshots(&self, spec: &ClusterSpec, restored: &Restored) -> Vec<(NodeId, SnapshotSeen)> {
        let (record, mut found) = (self.consensus.record(), Vec::new());
        let Some((view, source)) = self.controller.view().zip(record.clusters.get(&restored.cluster)) else {
            return found;
        };
        // The snapshot of a microVM is a disk image.
        let is_in_vm = [spec, &source.spec].iter().any(|spec| spec.environment().runtime == Runtime::Vm);
        if is_in_vm || spec.storage_class != source.spec.storage_class || !record.has_format(OPERATOR) {
            return found;
        }
        // A table recovery fetches little but WAL. Copying all files of a snapshot is slower, unless there is more WAL than data.
        let may_copy = restored.recovers.is_none() || restored.wal > restored.size;
        for (node, seen) in &view.observed.nodes {
            let Some(storage) = &seen.report.storage else { continue };
            if may_copy || storage.pool_for(spec.storage_class.as_deref()).is_some_and(|pool| pool.copies_at_once) {
                // A snapshot for a fork is about to go, and one from before a rewind has abandoned WAL.
                let is_usable = |snapshot: &&SnapshotSeen| {
                    snapshot.cluster == source.id && matches!(snapshot.why, SnapshotWhy::Asked | SnapshotWhy::Scheduled)
                };
                found.extend(storage.snapshots.iter().filter(is_usable).map(|snapshot| (*node, snapshot.clone())));
            }
        }
        found
    }

    /// The end of the backup, and the first commit that the restore must not have. `None` if the backup is the better start.
    async fn snapshot_times(&self, restored: &Restored) -> Option<(Moment, Option<Moment>)> {
        let repository = self.consensus.record().repository(&restored.repository).ok()?.clone();
        let (Restored { cluster, backup, stop, .. }, location) = (restored.clone(), repository.location.clone());
        let times = in_time(&location, move || {
            let archive = Repository::open(&repository)?.archive(cluster);
            let catalog = Catalog::read(&archive)?;
            // This fails for a backup from before a major upgrade.
            let backup = catalog.backup(backup)?;
            Ok((backup.end != stop).then_some((backup.finished, next_commit(&archive, &catalog, stop.lsn)?)))
        });
        times.await.ok()?
    }
}
