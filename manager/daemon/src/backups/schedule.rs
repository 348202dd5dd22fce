//! Schedules a repository's automatic work: backups when they are due or the WAL has a gap, retention, and verification.

use super::detached_threads::stoppable;
use super::shared_task_state::Keeper;
use super::take_backup;
use pgstead_backups::{Catalog, Progress, Reuse, expire, find_tablespaces, merge};
use pgstead_types::backups::{BackupSchedule, Moment};
use pgstead_types::{BackupId, Tick, WallTime};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The longest pause between two checks of whether a backup is due. Each check lists the cluster's whole archive.
const CHECK_EVERY: Duration = Duration::from_hours(1);
const VERIFY_EVERY: Duration = Duration::from_hours(30 * 24);
/// The delay after the first failed backup. It doubles with each further failure.
const RETRY: Duration = Duration::from_secs(5);
/// While backups fail, expired objects are not deleted until this many attempts have failed in a row. Deletion must resume eventually,
/// because a full repository may be the cause.
const ATTEMPTS_FIRST: u32 = 5;

pub async fn run(keeper: Arc<Keeper>) {
    let (mut record, mut failures) = (keeper.nodes.consensus.watch_record(), 0);
    let (mut verify_after, mut verify_failure) = (Tick::now(), None);
    while let Ok(cluster) = keeper.nodes.cluster(keeper.cluster) {
        let turn = keeper.turn.lock().await;
        let next = ensure_backup(&keeper, &cluster.spec.backups).await;
        let looked = Tick::now();
        keeper
            .summary
            .send_modify(|summary| summary.backup_failure = next.as_ref().err().map(|why| format!("{why:#}")));
        failures = if next.is_ok() { 0 } else { failures + 1 };
        if !(1..ATTEMPTS_FIRST).contains(&failures) {
            // If verifying the archive fails, try again only after a day, and still delete the expired backups and WAL.
            if Tick::now() >= verify_after {
                verify_failure = ensure_verified(&keeper).await.err().map(|why| format!("cannot verify it: {why:#}"));
                verify_after = Tick::now() + Duration::from_hours(24);
            }
            let failure = apply_retention(&keeper)
                .await
                .err()
                .map(|why| format!("cannot delete expired objects: {why:#}"))
                .or(verify_failure.clone());
            keeper.summary.send_modify(|summary| summary.upkeep_failure = failure);
        }
        drop(turn);
        // The upkeep may have taken long, and must not delay a backup that has a time of day.
        let next = next.map(|left| left.saturating_sub(Tick::now().since(looked)));
        let pause = next.unwrap_or_else(|_| RETRY * (1 << (failures - 1).min(10))).min(CHECK_EVERY);
        let rescheduled = record.wait_until(|next| {
            next.clusters.get(&cluster.id).is_none_or(|now| now.spec.backups != cluster.spec.backups)
        });
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = keeper.list_now.notified() => {}
            Ok(_) = rescheduled => {}
        }
    }
}

/// Takes a backup if one is due. Returns the time until the next backup is due.
async fn ensure_backup(keeper: &Keeper, schedule: &BackupSchedule) -> anyhow::Result<Duration> {
    let left =
        |catalog: Catalog| catalog.current().and_then(|last| schedule.time_left(last.begun, WallTime::now().into()));
    // Send WAL before listing, because a gap is visible only when the repository has WAL after it.
    let flushed = keeper.flush().await;
    let mut catalog = keeper.look().await?;
    // The leader has a tablespace, and WAL that creates one cannot be restored. An older build may have sent that WAL without marking it in
    // the repository, so search the repository's WAL for it.
    if flushed.is_ok() && keeper.summary.borrow().tablespace.is_some() && catalog.current().is_some() {
        let archive = keeper.archive().await?;
        let marked = stoppable(&Arc::default(), move |progress| find_tablespaces(&archive, &catalog, progress)).await?;
        catalog = keeper.note(move || Ok(marked)).await?;
    }
    match left(catalog) {
        Some(left) => flushed.map(|_| left),
        None => {
            let id = BackupId::from_uuid(Uuid::now_v7());
            Ok(left(take_backup::take(keeper, id, None, Reuse::UnchangedPages, &Progress::default()).await?)
                .unwrap_or(RETRY))
        }
    }
}

async fn ensure_verified(keeper: &Keeper) -> anyhow::Result<()> {
    let created = keeper.nodes.cluster(keeper.cluster)?.created_at.into();
    // Ignore the error: other findings report a repository that cannot be listed.
    let Ok(catalog) = keeper.look().await else { return Ok(()) };
    if catalog.verified.map_or(created, |verified| verified.at).distance(WallTime::now().into()) >= VERIFY_EVERY {
        verify(keeper, &Arc::default()).await?;
    }
    Ok(())
}

async fn apply_retention(keeper: &Keeper) -> anyhow::Result<()> {
    let now = Moment::from(WallTime::now());
    let (archive, cluster) = (keeper.archive().await?, keeper.nodes.cluster(keeper.cluster)?);
    let record = keeper.nodes.consensus.record();
    let is_read = record.is_restored_from(cluster.id, &keeper.repository.name);
    let may_delete = !is_read && !keeper.repository.location.append_only;
    let catalog = stoppable(&Arc::default(), move |progress| {
        if may_delete {
            expire(&archive, &cluster.spec.backups, cluster.spec.recovery_window, now, progress)?;
        }
        // Only warn if `FORMAT.copy` cannot be written: an access key that was sufficient for version 0.2.0 may lack the permission.
        if let Err(error) = archive.ensure_format_copy() {
            tracing::warn!(cluster = %archive.cluster, %error, "cannot write FORMAT.copy into the repository");
        }
        let catalog = Catalog::read(&archive)?;
        merge(&archive, &catalog, progress).map(|()| catalog)
    })
    .await?;
    keeper.note(move || Ok(catalog)).await.map(drop)
}

/// Verifies the cluster's archive. The caller must hold `Keeper::turn`.
pub async fn verify(keeper: &Keeper, progress: &Arc<Progress>) -> anyhow::Result<Catalog> {
    let archive = keeper.archive().await?;
    let catalog =
        stoppable(progress, move |progress| pgstead_backups::verify(&archive, WallTime::now().into(), progress))
            .await?;
    // Wake the schedule, because damage that the verification found may require a new backup.
    keeper.list_now.notify_one();
    keeper.note(move || Ok(catalog)).await
}
