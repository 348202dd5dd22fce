//! Serves the requests about backups from other nodes and from this node.

use super::detached_threads::{blocking, open_in_time};
use super::jobs::JobState;
use super::peer_requests::{Call, Copied, CopyAsked, DamagedMember, blames_member};
use super::shared_task_state::Keeper;
use super::state::Backups;
use super::status::archive_view;
use super::{copy_files, fill_wal_gap, schedule, take_backup};
use anyhow::Context;
use pgstead_api::backups::JobAsked;
use pgstead_api::view::ArchiveView;
use pgstead_backups::{Progress, Repository, Reuse};
use pgstead_types::BackupId;
use serde_json::to_vec;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Executes one request, and returns the answer as JSON.
pub async fn serve(backups: &Backups, call: Call) -> anyhow::Result<Vec<u8>> {
    Ok(match call {
        Call::Find(repository) => to_vec(&open_in_time(&repository).await.map(drop)?),
        Call::CheckAccess(repository) => {
            to_vec(&blocking(move || Repository::check_access(&repository).map(drop)).await?)
        }
        Call::Check(repository) => {
            backups.standby_access.test_now(&repository.name);
            open_in_time(&repository).await?;
            to_vec(&blocking(move || Repository::check(&repository)).await?)
        }
        Call::Look { cluster, repository } => {
            backups.running(cluster, repository)?.keeper.list_now.notify_one();
            to_vec(&())
        }
        Call::Copy(asked) => to_vec(&follow_copy(backups, asked).await?),
        Call::Fill(asked) => to_vec(
            &backups
                .fills
                .follow(asked.id, |progress| fill_wal_gap::fill(backups.instances.clone(), asked, progress))
                .await,
        ),
        Call::Sent(cluster) => {
            let keepers = backups.keepers().into_iter().filter(|keeper| keeper.cluster == cluster);
            to_vec(&keepers.map(|keeper| (keeper.repository.id, keeper.wal.borrow().sent)).collect::<BTreeMap<_, _>>())
        }
        Call::Flush { cluster, repository } => {
            let keeper = Arc::clone(&backups.running(cluster, repository)?.keeper);
            to_vec(&keeper.flush().await.map(drop)?)
        }
        Call::Mark { cluster, name } => {
            let keeper = backups.keepers().into_iter().find(|keeper| keeper.cluster == cluster);
            to_vec(&keeper.context("the leader is changing; try again")?.instance.create_restore_point(&name).await?)
        }
        Call::Job { cluster, repository, id, job } => {
            let running = backups.running(cluster, repository)?;
            to_vec(&running.jobs.follow(id, |progress| run_job(Arc::clone(&running.keeper), id, job, progress)).await)
        }
    }?)
}

async fn follow_copy(backups: &Backups, asked: CopyAsked) -> Result<JobState<Copied>, DamagedMember> {
    let (id, nodes, instances) = (asked.id, backups.nodes.clone(), backups.instances.clone());
    let copy = move |progress: Arc<Progress>| async move {
        match copy_files::copy(nodes, instances, asked, progress).await {
            Err(error) if blames_member(&error) => Ok(Err(DamagedMember(format!("{error:#}")))),
            other => other.map(Ok),
        }
    };
    Ok(match backups.copies.follow(id, copy).await {
        JobState::Running(done) => JobState::Running(done),
        JobState::Ended(copied) => JobState::Ended(copied?),
        JobState::Failed(why) => JobState::Failed(why),
    })
}

async fn run_job(
    keeper: Arc<Keeper>,
    id: BackupId,
    job: JobAsked,
    progress: Arc<Progress>,
) -> anyhow::Result<ArchiveView> {
    let _turn = keeper.turn.lock().await;
    let catalog = match job {
        JobAsked::Verify => schedule::verify(&keeper, &progress).await?,
        JobAsked::Backup { member, full } => match keeper.look().await? {
            // The repository already has a backup with this id, which an earlier leader finished, so do not take it again.
            catalog if catalog.backup(id).is_ok() => catalog,
            _ => {
                take_backup::take(
                    &keeper,
                    id,
                    member,
                    if full { Reuse::Nothing } else { Reuse::UnchangedPages },
                    &progress,
                )
                .await?
            }
        },
    };

    Ok(archive_view(&keeper.nodes.consensus.record(), keeper.cluster, &keeper.repository.name, &catalog))
}
