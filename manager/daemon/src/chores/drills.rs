//! Starts the restore drills that are due, one at a time, and records the results of drills and failed restores.

use super::runner::{Chore, InPause, Next};
use crate::admin_requests::node_backend::NodeBackend;
use crate::backups::status::reported;
use async_trait::async_trait;
use pgstead_api::backend::Rejected;
use pgstead_api::backups::{BackupService, RestoreBody, RestorePurpose};
use pgstead_core::Observed;
use pgstead_types::backups::{ArchiveSeen, BackupNote, Moment, RestoreEnd};
use pgstead_types::record::{self, ClusterRecord, Command, Record, Restored, SAFEGUARDS};
use pgstead_types::{ClusterId, Finding, FindingCode, OperationId, Tick, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A restore drill fails if its host is unreachable this long. The limit is needed because the tested cluster's old backups are not deleted
/// while the drill lasts.
const LOST_AFTER: Duration = Duration::from_mins(10);
/// The delay before a restore drill that could not start is tried again.
const RETRY: Duration = Duration::from_secs(60);

fn is_due(record: &Record, seen: &ArchiveSeen) -> bool {
    let cluster = record
        .clusters
        .get(&seen.cluster)
        .filter(|cluster| cluster.aside.is_none() && cluster.takes_place.is_none() && cluster.may_act_unasked());
    let Some(every) = cluster.and_then(|cluster| cluster.spec.drills.0) else { return false };
    let last = record.drilled(seen.cluster, &seen.repository).map(|drilled| Moment::from(drilled.last_at));
    seen.restorable.is_some() && last.is_none_or(|last| last.distance(WallTime::now().into()) >= every)
}

#[derive(Default)]
pub struct Drills {
    /// When and why drills could not begin, by cluster and repository.
    refused: BTreeMap<(ClusterId, String), (Tick, String)>,
}

#[async_trait]
impl Chore for Drills {
    fn in_pause() -> InPause {
        InPause::AsksTable
    }

    fn has_work(record: &Record) -> bool {
        record.has_chore(record::Chore::Restore) || record.has_chore(record::Chore::Drills)
    }

    fn findings(_: &NodeBackend, record: &Record, _: &Observed) -> Vec<Finding> {
        let all = record.clusters.values().flat_map(|of| of.spec.repositories.iter().map(move |name| (of, name)));
        let failed = all.filter_map(|(cluster, name)| {
            let why = record.drilled(cluster.id, name)?.failure.as_ref()?;
            let text = format!(
                "the last restore drill from repository {name} failed: {why}. After a repair, run `pgstead backup drill {}`",
                cluster.spec.name
            );
            Some(Finding::error(FindingCode::DrillFailed, text).on_cluster(cluster.id))
        });
        failed.collect()
    }

    async fn step(&mut self, node: &NodeBackend, _: Uuid) -> Option<Next> {
        end_restores(node).await;
        self.begin_drill(node).await;
        let late = self.refused.iter().map(|((cluster, _), (_, why))| {
            let text = format!("a restore drill is due but cannot start: {why}");
            Finding::warning(FindingCode::DrillLate, text).on_cluster(*cluster)
        });
        Some(Next::after(CHECK_EVERY).with(late.collect()))
    }
}

async fn end_restores(node: &NodeBackend) {
    let Some(view) = node.controller.view() else { return };
    let (record, nodes) = (node.consensus.record(), &view.observed.nodes);
    let mut ended: BTreeMap<_, _> = nodes.values().flat_map(|seen| seen.report.backups.ended.clone()).collect();
    for (cluster, note) in nodes.values().flat_map(|seen| &seen.report.backups.notes) {
        if let Err(failure) = take_note(node, &record, *cluster, note).await {
            ended.insert(*cluster, RestoreEnd { took_ms: 0, failure: Some(failure) });
        }
    }
    for drill in record.clusters_with_chore(record::Chore::Restore).filter(|cluster| cluster.is_drill()) {
        let last_report = drill
            .leader()
            .and_then(|member| nodes.get(&member.node))
            .map_or(view.observed.elected, |seen| seen.reported_at);
        if Tick::now().since(last_report) > LOST_AFTER {
            ended.entry(drill.id).or_insert(RestoreEnd { took_ms: 0, failure: Some("its host was lost".into()) });
        }
    }
    for (cluster, end) in &ended {
        if node.cluster(*cluster).is_ok_and(|cluster| cluster.restoring().is_some()) {
            let deletion = OperationId::from_uuid(Uuid::now_v7());
            if let Err(why) = node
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
async fn take_note(node: &NodeBackend, record: &Record, id: ClusterId, note: &BackupNote) -> Result<(), String> {
    let cluster = record.clusters.get(&id).filter(|_| !record.has_note(id, note));
    let Some((cluster, restored)) = cluster.and_then(|held| Some((held, held.restoring()?))) else { return Ok(()) };
    if let BackupNote::OlderBackup { why, older } = note {
        let restored = Restored { size: older.size, wal: older.wal, ..restored.clone() };
        let nodes = cluster.members.values().map(|member| member.node);
        let checked = node
            .check_format(SAFEGUARDS, "going on from an older backup")
            .and_then(|()| node.check_room(record, &cluster.spec, nodes, &restored));
        if let Err(Rejected::Conflict { why: refusal }) = checked {
            return Err(format!("{why}, and {refusal}; or restore again with --from-backup {}", older.backup));
        }
    }
    node.record_note(id, note.clone()).await;
    Ok(())
}

impl Drills {
    async fn begin_drill(&mut self, node: &NodeBackend) {
        let Some(view) = node.controller.view() else { return };
        let (record, now) = (node.consensus.record(), Tick::now());
        let due = reported(&record, &view.observed, now).into_iter().filter(|seen| is_due(&record, seen));
        let due: BTreeSet<_> = due.map(|seen| (seen.cluster, seen.repository)).collect();
        self.refused.retain(|key, _| due.contains(key));
        let Some(Ok(facts)) = (!due.is_empty()).then(|| node.facts()) else { return };
        // Count only drills on reachable hosts, so that a drill on a lost host does not block all later drills.
        let runs = |cluster: &ClusterRecord| {
            cluster.is_drill()
                && cluster.deleted().is_none()
                && cluster.members.values().any(|member| facts.is_reachable(member.node))
        };
        let next = due.into_iter().find(|key| self.refused.get(key).is_none_or(|(at, _)| now.since(*at) >= RETRY));
        let Some(key) = next.filter(|_| !record.clusters_with_chore(record::Chore::Restore).any(runs)) else { return };
        let asked =
            RestoreBody { purpose: RestorePurpose::Drill, repository: Some(key.1.clone()), ..RestoreBody::default() };
        let begun = node.begin_restore(&key.0.to_string(), None, asked, None).await;
        match begun {
            Ok(_) => drop(self.refused.remove(&key)),
            Err(why) => drop(self.refused.insert(key, (Tick::now(), why.to_string()))),
        }
    }
}
