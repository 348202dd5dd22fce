//! What a keeper does without being asked: backups when they are due or the WAL has a gap, retention, and verification.

use super::keeper::Keeper;
use super::taking;
use super::thread::stoppable;
use pgstead_backups::{Catalog, Progress, Reuse, expire, find_tablespaces, merge};
use pgstead_types::backups::Moment;
use pgstead_types::{BackupId, Tick, WallTime};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Each look lists the whole archive.
const LOOK_EVERY: Duration = Duration::from_hours(1);
const VERIFY_EVERY: Duration = Duration::from_hours(30 * 24);
/// After the first failure; it doubles with each further one.
const RETRY: Duration = Duration::from_secs(5);
/// A backup that has failed is more urgent than retention, so that many attempts go first. Then retention runs: the store may be full.
const ATTEMPTS_FIRST: u32 = 5;

pub async fn run(keeper: Arc<Keeper>) {
    let (mut record, mut failures) = (keeper.nodes.consensus.watch_record(), 0);
    let (mut verify_after, mut verify_failure) = (Tick::now(), None);
    while let Ok(cluster) = keeper.nodes.cluster(keeper.cluster) {
        let turn = keeper.turn.lock().await;
        let next = ensure_backup(&keeper, cluster.spec.backups.interval()).await;
        keeper.held.send_modify(|held| held.backup_failure = next.as_ref().err().map(|why| format!("{why:#}")));
        failures = if next.is_ok() { 0 } else { failures + 1 };
        if !(1..ATTEMPTS_FIRST).contains(&failures) {
            // A verification that fails is not repeated every hour, and does not hold up retention.
            if Tick::now() >= verify_after {
                verify_failure = ensure_verified(&keeper).await.err().map(|why| format!("cannot verify it: {why:#}"));
                verify_after = Tick::now() + Duration::from_hours(24);
            }
            let failure = tidy(&keeper)
                .await
                .err()
                .map(|why| format!("cannot delete expired objects: {why:#}"))
                .or(verify_failure.clone());
            keeper.held.send_modify(|held| held.upkeep_failure = failure);
        }
        drop(turn);
        let pause = next.unwrap_or_else(|_| RETRY * (1 << (failures - 1).min(10))).min(LOOK_EVERY);
        let rescheduled = record.wait_until(|next| {
            next.clusters.get(&cluster.id).is_none_or(|now| now.spec.backups != cluster.spec.backups)
        });
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = keeper.look_now.notified() => {}
            Ok(_) = rescheduled => {}
        }
    }
}

/// Returns the time until the next one is due.
async fn ensure_backup(keeper: &Keeper, interval: Duration) -> anyhow::Result<Duration> {
    let left = |catalog: Catalog| {
        catalog.current().and_then(|last| interval.checked_sub(last.begun.distance(WallTime::now().into())))
    };
    // A gap shows only when WAL behind it is there.
    let flushed = keeper.flush().await;
    let mut catalog = keeper.look().await?;
    // An older build has sent this tablespace's record without a mark.
    if flushed.is_ok() && keeper.held.borrow().tablespace.is_some() && catalog.current().is_some() {
        let archive = keeper.archive().await?;
        let marked = stoppable(&Arc::default(), move |progress| find_tablespaces(&archive, &catalog, progress)).await?;
        catalog = keeper.note(move || Ok(marked)).await?;
    }
    match left(catalog) {
        Some(left) => flushed.map(|_| left),
        None => {
            let id = BackupId::from_uuid(Uuid::now_v7());
            Ok(left(taking::take(keeper, id, None, Reuse::UnchangedPages, &Progress::default()).await?)
                .unwrap_or(RETRY))
        }
    }
}

async fn ensure_verified(keeper: &Keeper) -> anyhow::Result<()> {
    let created = keeper.nodes.cluster(keeper.cluster)?.created_at.into();
    // A repository that cannot be listed has findings of its own.
    let Ok(catalog) = keeper.look().await else { return Ok(()) };
    if catalog.verified.map_or(created, |verified| verified.at).distance(WallTime::now().into()) >= VERIFY_EVERY {
        verify(keeper, &Arc::default()).await?;
    }
    Ok(())
}

async fn tidy(keeper: &Keeper) -> anyhow::Result<()> {
    let now = Moment::from(WallTime::now());
    let (archive, cluster) = (keeper.archive().await?, keeper.nodes.cluster(keeper.cluster)?);
    let record = keeper.nodes.consensus.record();
    let is_read = record
        .clusters
        .values()
        .filter_map(|other| other.restoring())
        .any(|from| from.cluster == cluster.id && from.repository == keeper.repository.name);
    let may_delete = !is_read && !keeper.repository.location.append_only;
    let catalog = stoppable(&Arc::default(), move |progress| {
        if may_delete {
            expire(&archive, &cluster.spec.backups, cluster.spec.recovery_window, now, progress)?;
        }
        // A key that could use the repository with version 0.2.0 may lack the right to write this object.
        if let Err(error) = archive.ensure_format_copy() {
            tracing::warn!(cluster = %archive.cluster, %error, "cannot write FORMAT.copy into the repository");
        }
        let catalog = Catalog::read(&archive)?;
        merge(&archive, &catalog, progress).map(|()| catalog)
    })
    .await?;
    keeper.note(move || Ok(catalog)).await.map(drop)
}

/// The caller has the keeper's turn.
pub async fn verify(keeper: &Keeper, progress: &Arc<Progress>) -> anyhow::Result<Catalog> {
    let archive = keeper.archive().await?;
    let catalog =
        stoppable(progress, move |progress| pgstead_backups::verify(&archive, WallTime::now().into(), progress))
            .await?;
    // What it has found may call for a new backup.
    keeper.look_now.notify_one();
    keeper.note(move || Ok(catalog)).await
}
