//! Plans and runs `backup remove` on the controller. It needs no leader, so it also serves clusters that are gone.

use super::find_archives::{self, Source};
use crate::backups::Backups;
use crate::backups::detached_threads::blocking;
use crate::backups::jobs::JobState;
use crate::backups::peer_requests::Nodes;
use crate::backups::status::archive_view;
use anyhow::{Context, anyhow, bail, ensure};
use pgstead_api::backend::Rejected;
use pgstead_api::stores::{PlanRemoval, RemoveBackups};
use pgstead_api::view::{ArchiveView, JobView, RemovalView, RemovedBackupView};
use pgstead_backups::{Catalog, Dated, Progress, Removal, Selection, plan_removal, remove};
use pgstead_types::record::Record;
use pgstead_types::{BackupId, ClusterId, WallTime};
use std::sync::Arc;

struct Planned {
    repository: String,
    source: Source,
    removal: Removal,
}

pub async fn preview(nodes: &Nodes, source: &str, asked: &PlanRemoval) -> Result<Vec<RemovalView>, Rejected> {
    let backup = |one: Dated| RemovedBackupView { id: one.id, finished_at: one.finished.to_string() };
    let view = |Planned { repository, source, removal }| RemovalView {
        repository,
        cluster: source.archive.cluster,
        backups: removal.backups.into_iter().map(backup).collect(),
        freed_bytes: removal.size.0,
        restorable: removal.restorable.into_iter().map(Into::into).collect(),
        takes_last: removal.takes_last,
    };
    Ok(plan(nodes, source, asked).await?.into_iter().map(view).collect())
}

pub async fn follow(
    backups: &Backups,
    source: String,
    id: BackupId,
    asked: RemoveBackups,
) -> Result<JobView, Rejected> {
    let key = (source.clone(), id);
    match backups.removals.follow(key, |progress| run(backups.clone(), source, asked, progress)).await {
        JobState::Running(done) => Ok(JobView { id, progress: done.to_string(), result: None }),
        JobState::Ended(archive) => Ok(JobView { id, progress: "done".into(), result: Some(archive) }),
        JobState::Failed(why) => Err(Rejected::Conflict { why }),
    }
}

async fn run(
    backups: Backups,
    source: String,
    asked: RemoveBackups,
    progress: Arc<Progress>,
) -> anyhow::Result<ArchiveView> {
    // Allow one removal at a time. Two could each rely on the backup that the other removal deletes.
    let _turn = backups.removal_turn.try_lock().context("another removal is running; wait for it to end")?;
    let RemoveBackups { repository, backup_ids, expired, including_last, .. } = asked;
    let asked = PlanRemoval { repository, backup_ids, expired, ..PlanRemoval::default() };
    let Ok([Planned { repository, source: Source { archive, catalog, .. }, removal }]) =
        <[Planned; 1]>::try_from(plan(&backups.nodes, &source, &asked).await?)
    else {
        bail!("the cluster has backups in several repositories; name one");
    };
    let (record, cluster) = (backups.nodes.consensus.record(), archive.cluster);
    ensure!(
        !record.repository(&repository)?.location.append_only,
        "repository {repository} is append-only; run `pgstead backup expire --now` with an access key that can delete"
    );
    let is_read = record
        .clusters
        .values()
        .filter_map(|other| other.restoring())
        .any(|from| from.cluster == cluster && from.repository == repository);
    ensure!(!is_read, "a restore or a drill is reading these backups; wait for it to end");
    ensure!(
        including_last || !removal.takes_last,
        "no other backup is certain to restore the newest state; take a new backup first, or give --including-last"
    );
    let (removed, freed) =
        (removal.backups.iter().map(|backup| backup.id.to_string()).collect::<Vec<_>>(), removal.size);
    tracing::info!(%cluster, %repository, backups = %removed.join(","), %freed, "removing backups");
    let catalog =
        blocking(move || remove(&archive, &catalog, &removal, &progress).and_then(|()| Catalog::read(&archive))).await;
    backups.nodes.look_again(cluster, &repository).await;
    Ok(archive_view(&record, cluster, &repository, &catalog?))
}

/// Plans the removal in each repository. A backup id exists in only one repository, so failures of the other repositories are ignored.
async fn plan(nodes: &Nodes, source: &str, asked: &PlanRemoval) -> Result<Vec<Planned>, Rejected> {
    let refuse = |why: String| Err(Rejected::Conflict { why });
    if asked.expired != asked.backup_ids.is_empty() {
        return refuse("the removal needs either backup ids or `expired`".into());
    }
    let (mut planned, mut failures) = (Vec::new(), Vec::new());
    for (repository, found) in find_archives::find(nodes, source, asked.repository.as_deref()).await? {
        let record = nodes.consensus.record();
        let made = found.and_then(|source| {
            let removal = plan_removal(&source.catalog, &select(&record, source.archive.cluster, asked)?)?;
            Ok(Planned { repository: repository.clone(), source, removal })
        });
        match made {
            Ok(one) => planned.push(one),
            Err(why) => failures.push(format!("{repository}: {why:#}")),
        }
    }
    if planned.is_empty() || (asked.expired && !failures.is_empty()) {
        return refuse(failures.join("; "));
    }
    Ok(planned)
}

fn select(record: &Record, cluster: ClusterId, asked: &PlanRemoval) -> anyhow::Result<Selection> {
    if !asked.expired {
        return Ok(Selection::Named(asked.backup_ids.clone()));
    }
    let gone = || anyhow!("the cluster is gone, and so is its policy; name the backups by their ids");
    let spec = &record.clusters.get(&cluster).ok_or_else(gone)?.spec;
    Ok(Selection::Expired {
        schedule: asked.backups.clone().unwrap_or_else(|| spec.backups.clone()),
        window: asked.recovery_window.unwrap_or(spec.recovery_window),
        now: WallTime::now().into(),
    })
}
