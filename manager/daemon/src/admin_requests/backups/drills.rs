//! On the controller: starts the restore drills that are due, one at a time, and records the results of drills and failed restores.

use crate::admin_requests::node_backend::NodeBackend;
use crate::backups::status::reported;
use pgstead_api::backend::Rejected;
use pgstead_api::backups::{BackupService, RestoreBody, RestorePurpose};
use pgstead_types::backups::{ArchiveSeen, BackupNote, Moment, RestoreEnd};
use pgstead_types::record::{Chore, ClusterRecord, Command, Record, Restored, SAFEGUARDS};
use pgstead_types::{ClusterId, OperationId, Tick, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use uuid::Uuid;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A restore drill fails if its host is unreachable this long. The limit is needed because the tested cluster's old backups are not deleted
/// while the drill lasts.
const LOST_AFTER: Duration = Duration::from_mins(10);
/// The delay before a restore drill that could not start is tried again.
const RETRY: Duration = Duration::from_secs(60);

fn is_due(record: &Record, seen: &ArchiveSeen) -> bool {
    let cluster =
        record.clusters.get(&seen.cluster).filter(|cluster| cluster.aside.is_none() && cluster.takes_place.is_none());
    let Some(every) = cluster.and_then(|cluster| cluster.spec.drills.0) else { return false };
    let last = record.drilled(seen.cluster, &seen.repository).map(|drilled| Moment::from(drilled.last_at));
    seen.restorable.is_some() && last.is_none_or(|last| last.distance(WallTime::now().into()) >= every)
}

impl NodeBackend {
    pub async fn run_drills(self, mut stop: watch::Receiver<bool>) {
        let mut record = self.consensus.watch_record();
        let has_work = |record: &Record| record.has_chore(Chore::Restore) || record.has_chore(Chore::Drills);
        let work = async {
            while record.wait_until(|record| has_work(record)).await.is_ok() {
                tokio::time::sleep(CHECK_EVERY).await;
                self.end_restores().await;
                self.begin_drill().await;
            }
        };
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => {}
            () = work => {}
        }
    }

    async fn end_restores(&self) {
        let Some(view) = self.controller.view() else { return };
        let (record, nodes) = (self.consensus.record(), &view.observed.nodes);
        let mut ended: BTreeMap<_, _> = nodes.values().flat_map(|seen| seen.report.backups.ended.clone()).collect();
        for (cluster, note) in nodes.values().flat_map(|seen| &seen.report.backups.notes) {
            if let Err(failure) = self.take_note(&record, *cluster, note).await {
                ended.insert(*cluster, RestoreEnd { took_ms: 0, failure: Some(failure) });
            }
        }
        for drill in record.clusters_with_chore(Chore::Restore).filter(|cluster| cluster.is_drill()) {
            let last_report = drill
                .leader()
                .and_then(|member| nodes.get(&member.node))
                .map_or(view.observed.elected, |seen| seen.reported_at);
            if Tick::now().since(last_report) > LOST_AFTER {
                ended.entry(drill.id).or_insert(RestoreEnd { took_ms: 0, failure: Some("its host was lost".into()) });
            }
        }
        for (cluster, end) in &ended {
            if self.cluster(*cluster).is_ok_and(|cluster| cluster.restoring().is_some()) {
                let deletion = OperationId::from_uuid(Uuid::now_v7());
                if let Err(why) = self
                    .propose(Command::EndRestore { at: WallTime::now(), cluster: *cluster, deletion, end: end.clone() })
                    .await
                {
                    tracing::warn!(%cluster, %why, "cannot record the end of a restore");
                }
            }
        }
    }

    /// Writes a restore's note into the record, which the restoring node waits for. An error ends a restore that has to switch to an older
    /// backup and cannot.
    async fn take_note(&self, record: &Record, id: ClusterId, note: &BackupNote) -> Result<(), String> {
        let cluster = record.clusters.get(&id).filter(|_| !record.has_note(id, note));
        let Some((cluster, restored)) = cluster.and_then(|held| Some((held, held.restoring()?))) else { return Ok(()) };
        if let BackupNote::OlderBackup { why, older } = note {
            let restored = Restored { size: older.size, wal: older.wal, ..restored.clone() };
            let nodes = cluster.members.values().map(|member| member.node);
            let checked = self
                .check_known(SAFEGUARDS, "going on from an older backup")
                .and_then(|()| self.check_room(record, &cluster.spec, nodes, &restored));
            if let Err(Rejected::Conflict { why: refusal }) = checked {
                return Err(format!("{why}, and {refusal}; or restore again with --from-backup {}", older.backup));
            }
        }
        self.record_note(id, note.clone()).await;
        Ok(())
    }

    async fn begin_drill(&self) {
        let Some(view) = self.controller.view() else { return };
        let (record, now) = (self.consensus.record(), Tick::now());
        let due = reported(&record, &view.observed, now).into_iter().filter(|seen| is_due(&record, seen));
        let due: BTreeSet<_> = due.map(|seen| (seen.cluster, seen.repository)).collect();
        self.drills.0.send_modify(|refused| refused.retain(|key, _| due.contains(key)));
        let Some(Ok(facts)) = (!due.is_empty()).then(|| self.facts()) else { return };
        // Count only drills on reachable hosts, so that a drill on a lost host does not block all later drills.
        let runs = |cluster: &ClusterRecord| {
            cluster.is_drill()
                && cluster.deleted().is_none()
                && cluster.members.values().any(|member| facts.is_reachable(member.node))
        };
        let next =
            due.into_iter().find(|key| self.drills.0.borrow().get(key).is_none_or(|(at, _)| now.since(*at) >= RETRY));
        let Some(key) = next.filter(|_| !record.clusters_with_chore(Chore::Restore).any(runs)) else { return };
        let asked =
            RestoreBody { purpose: RestorePurpose::Drill, repository: Some(key.1.clone()), ..RestoreBody::default() };
        let begun = self.begin_restore(&key.0.to_string(), None, asked, None).await;
        self.drills.0.send_modify(|refused| match begun {
            Ok(_) => drop(refused.remove(&key)),
            Err(why) => drop(refused.insert(key, (Tick::now(), why.to_string()))),
        });
    }
}
