//! Answers the operator's requests about backups on the controller. `crate::backups` does the work on the members' nodes.

mod api_errors;
mod find_archives;
mod from_snapshot;
mod keeping;
mod last_wal;
mod leader_jobs;
mod list_clusters;
mod losses;
mod removals;
mod repositories;
mod restored_spec;
mod restores;
mod show_and_verify;
mod standby_plan;
mod table_recovery;

use super::node_backend::NodeBackend;
use crate::backups::detached_threads::{blocking, open_in_time};
use crate::backups::jobs::JobState;
use crate::backups::peer_requests::Call;
use crate::backups::status::archive_view;
use api_errors::refused;
use async_trait::async_trait;
use pgstead_api::backend::Rejected;
use pgstead_api::backups::{BackupService, JobAsked, RecoveryAsked, RestoreBody};
use pgstead_api::caller::Caller;
use pgstead_api::view::{ArchiveView, BackupDetailView, ClusterRef, HeldClusterView, JobView, ReachView, RestoreView};
use pgstead_types::backups::{BackupNote, Location, LossFilter, Losses, RecoveryKey, Target};
use pgstead_types::record::{Command, SAFEGUARDS};
use pgstead_types::{BackupId, ClusterId, Lsn, WallTime};

#[async_trait]
impl BackupService for NodeBackend {
    async fn add_repository(&self, name: String, location: Location, key: Option<RecoveryKey>) -> Result<(), Rejected> {
        self.create_or_open_repository(name, location, key).await
    }

    async fn remove_repository(&self, name: String) -> Result<(), Rejected> {
        // Check that the repository exists before proposing its removal to Raft. Otherwise the command could reach a voter with an older
        // build, which would stop on it.
        self.consensus.record().repository(&name)?;
        self.propose(Command::RemoveRepository { at: WallTime::now(), name }).await.map(drop)
    }

    async fn check_repository(&self, name: &str) -> Result<Vec<ReachView>, Rejected> {
        let record = self.consensus.record();
        Ok(self.reach(record.accepted_nodes().collect(), &Call::Check(record.repository(name)?.clone())).await)
    }

    async fn clusters_in(&self, repository: &str) -> Result<Vec<ClusterRef>, Rejected> {
        let repository = self.consensus.record().repository(repository)?.clone();
        let repository = open_in_time(&repository).await.map_err(refused)?;
        let held = blocking(move || repository.clusters()).await.map_err(refused)?;
        Ok(held.into_iter().map(|(id, name)| ClusterRef { id, name }).collect())
    }

    async fn archives(
        &self,
        source: &str,
        repository: Option<&str>,
        caller: &Caller,
    ) -> Result<Vec<ArchiveView>, Rejected> {
        let record = self.consensus.record();
        let view = |(repository, found): (String, anyhow::Result<find_archives::Source>)| match found {
            Ok(found) => archive_view(&record, found.archive.cluster, &repository, &found.catalog),
            Err(why) => ArchiveView { repository, failure: Some(format!("{why:#}")), ..ArchiveView::default() },
        };
        let found = match find_archives::find(&self.backups.nodes, source, repository).await {
            Err(Rejected::Conflict { why }) => {
                return Err(self.with_namesakes(why, source, repository, Some(caller)).await);
            }
            found => found?,
        };
        Ok(found.into_iter().map(view).collect())
    }

    async fn held_clusters(&self, repository: &str) -> Result<Vec<HeldClusterView>, Rejected> {
        let record = self.consensus.record();
        list_clusters::list(&record, record.repository(repository)?, None).await.map_err(refused)
    }

    async fn backup(
        &self,
        source: &str,
        repository: Option<&str>,
        id: Option<BackupId>,
    ) -> Result<BackupDetailView, Rejected> {
        show_and_verify::show(&self.backups.nodes, source, repository, id).await
    }

    async fn verify_stored(
        &self,
        source: String,
        repository: Option<String>,
        id: BackupId,
    ) -> Result<Option<JobView>, Rejected> {
        repository.as_deref().map(|name| self.consensus.record().repository(name).map(drop)).transpose()?;
        let key = (source.clone(), id);
        let verify = |progress| show_and_verify::verify(self.backups.nodes.clone(), source, repository, progress);
        match self.backups.verifications.follow(key, verify).await {
            JobState::Running(done) => Ok(Some(JobView { id, progress: done.to_string(), result: None })),
            JobState::Ended(found) => Ok(found.map(|view| JobView { id, progress: "done".into(), result: Some(view) })),
            JobState::Failed(why) => Err(refused(why)),
        }
    }

    async fn find_losses(
        &self,
        source: &str,
        repository: Option<&str>,
        filter: LossFilter,
        limit: usize,
    ) -> Result<Losses, Rejected> {
        losses::find(&self.backups, source, repository, &filter, limit).await
    }

    async fn send_last_wal(&self, cluster: ClusterId) -> Vec<BackupNote> {
        last_wal::send(self, cluster).await
    }

    async fn record_note(&self, cluster: ClusterId, note: BackupNote) {
        let record = async {
            self.check_format(SAFEGUARDS, "this event")?;
            self.propose(Command::NoteBackups { at: WallTime::now(), cluster, note: note.clone() }).await
        };
        if let Err(why) = record.await {
            tracing::warn!(%cluster, %why, "cannot record that {note}");
        }
    }

    async fn run_job(
        &self,
        cluster: ClusterId,
        repository: String,
        id: BackupId,
        job: JobAsked,
    ) -> Result<JobView, Rejected> {
        leader_jobs::follow(&self.backups.nodes, cluster, repository, id, job).await
    }

    async fn create_restore_point(&self, cluster: ClusterId, name: String) -> Result<Lsn, Rejected> {
        self.backups.nodes.ask_leader(cluster, &Call::Mark { cluster, name }).await.map_err(refused)
    }

    async fn recover_tables(
        &self,
        cluster: ClusterId,
        asked: RecoveryAsked,
        caller: &Caller,
    ) -> Result<RestoreView, Rejected> {
        self.begin_table_recovery(cluster, asked, caller).await
    }

    async fn restore(
        &self,
        source: &str,
        target: Option<Target>,
        asked: RestoreBody,
        caller: &Caller,
    ) -> Result<RestoreView, Rejected> {
        self.begin_restore(source, target, asked, Some(caller)).await
    }
}
