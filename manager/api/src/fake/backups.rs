//! The fake's backups: it lists the archives that a test has set up, adds backups to them, and plans restores from them.

use super::Fake;
use crate::backend::{Backend, Rejected};
use crate::backups::{BackupService, JobAsked, RecoveryAsked, RestoreBody, RestorePurpose};
use crate::caller::Caller;
use crate::stores::{Keep, PlanRemoval, RemoveBackups, StoreService, UpdateRepository};
use crate::view::{
    AcceptedView, ArchiveView, BackupDetailView, BackupView, ClusterRef, HeldClusterView, JobView, PreviewView,
    RangeView, ReachView, RemovalView, RepairView, RestoreView, RestoredView,
};
use async_trait::async_trait;
use pgstead_types::backups::{BackupNote, Location, Loss, LossFilter, Losses, Moment, RecoveryKey, Target};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{BackupId, ClusterId, Lsn, WallTime};

fn no_store<T>() -> Result<T, Rejected> {
    Err(Rejected::Conflict { why: "this node has no disks, and so no repositories".into() })
}

impl Fake {
    fn archives_of(&self, source: &str, only: Option<&str>) -> Result<(ClusterRef, Vec<ArchiveView>), Rejected> {
        let record = self.record();
        let mut clusters = record.clusters.values();
        let held = clusters.find(|held| held.spec.name == source || held.id.to_string() == source);
        let held = held.ok_or_else(|| Rejected::NotFound { what: "cluster", id: source.to_string() })?;
        let mut archives = self.state().archives.get(&held.id).cloned().unwrap_or_default();
        archives.retain(|archive| only.is_none_or(|only| archive.repository == only));
        Ok((ClusterRef { id: held.id, name: held.spec.name.clone() }, archives))
    }
}

fn covers(range: &RangeView, moment: Moment) -> bool {
    let ends = range.from.parse::<Moment>().ok().zip(range.until.parse::<Moment>().ok());
    ends.is_some_and(|(from, until)| (from.0..=until.0).contains(&moment.0))
}

#[async_trait]
impl StoreService for Fake {
    async fn preview_repository(&self, _: &str, _: Location) -> Result<PreviewView, Rejected> {
        no_store()
    }
    async fn update_repository(&self, _: &str, _: UpdateRepository) -> Result<(), Rejected> {
        no_store()
    }
    async fn repair_repository(&self, _: &str, _: Option<RecoveryKey>) -> Result<RepairView, Rejected> {
        no_store()
    }
    async fn plan_removal(&self, _: &str, _: PlanRemoval) -> Result<Vec<RemovalView>, Rejected> {
        no_store()
    }
    async fn remove_backups(&self, _: String, _: BackupId, _: RemoveBackups) -> Result<JobView, Rejected> {
        no_store()
    }
    async fn keep_backup(&self, _: &str, _: Option<&str>, _: BackupId, _: Keep) -> Result<ArchiveView, Rejected> {
        no_store()
    }
}

#[async_trait]
impl BackupService for Fake {
    async fn add_repository(&self, _: String, _: Location, _: Option<RecoveryKey>) -> Result<(), Rejected> {
        no_store()
    }
    async fn remove_repository(&self, _: String) -> Result<(), Rejected> {
        no_store()
    }
    async fn check_repository(&self, _: &str) -> Result<Vec<ReachView>, Rejected> {
        no_store()
    }
    async fn clusters_in(&self, _: &str) -> Result<Vec<ClusterRef>, Rejected> {
        no_store()
    }
    async fn archives(&self, source: &str, only: Option<&str>, _: &Caller) -> Result<Vec<ArchiveView>, Rejected> {
        Ok(self.archives_of(source, only)?.1)
    }
    async fn held_clusters(&self, _: &str) -> Result<Vec<HeldClusterView>, Rejected> {
        no_store()
    }
    async fn backup(&self, _: &str, _: Option<&str>, _: Option<BackupId>) -> Result<BackupDetailView, Rejected> {
        no_store()
    }
    async fn verify_stored(&self, _: String, _: Option<String>, _: BackupId) -> Result<Option<JobView>, Rejected> {
        no_store()
    }
    /// Only the filter's table counts.
    async fn find_losses(
        &self,
        source: &str,
        only: Option<&str>,
        filter: LossFilter,
        limit: usize,
    ) -> Result<Losses, Rejected> {
        self.archives_of(source, only)?;
        let fits = |loss: &&Loss| filter.table.is_none() || loss.objects.iter().any(|it| it.table == filter.table);
        let losses = Vec::from_iter(self.state().losses.iter().filter(fits).take(limit).cloned());
        Ok(Losses { losses, ..Losses::default() })
    }
    async fn send_last_wal(&self, _: ClusterId) -> Vec<BackupNote> {
        Vec::new()
    }
    async fn record_note(&self, _: ClusterId, _: BackupNote) {}
    /// A backup ends at once, unless the test has set `backup_progress`.
    async fn run_job(
        &self,
        cluster: ClusterId,
        repository: String,
        id: BackupId,
        job: JobAsked,
    ) -> Result<JobView, Rejected> {
        let mut state = self.state();
        if let Some(progress) = state.backup_progress.clone() {
            return Ok(JobView { id, progress, result: None });
        }
        let mut archives = state.archives.get_mut(&cluster).into_iter().flatten();
        let Some(archive) = archives.find(|archive| archive.repository == repository) else { return no_store() };
        if job != JobAsked::Verify && archive.backups.iter().all(|backup| backup.id != id) {
            archive.backups.push(BackupView {
                id,
                finished_at: WallTime::now().to_string(),
                took_ms: 1200,
                member: "app-2".into(),
                size_bytes: 1 << 30,
                read_bytes: 1 << 26,
                written_bytes: 1 << 24,
                flaw: None,
                kept: false,
            });
        }
        Ok(JobView { id, progress: "done".into(), result: Some(archive.clone()) })
    }
    async fn create_restore_point(&self, _: ClusterId, _: String) -> Result<Lsn, Rejected> {
        no_store()
    }
    /// The restored cluster is an empty one with one member.
    async fn recover_tables(&self, _: ClusterId, _: RecoveryAsked, _: &Caller) -> Result<RestoreView, Rejected> {
        no_store()
    }

    async fn restore(
        &self,
        source: &str,
        target: Option<Target>,
        asked: RestoreBody,
        _: &Caller,
    ) -> Result<RestoreView, Rejected> {
        let (source, archives) = self.archives_of(source, asked.repository.as_deref())?;
        let moment = match target {
            Some(Target::Time(moment)) => Some(moment),
            Some(Target::BeforeLoss(id)) => self.state().losses.iter().find(|loss| loss.id == id).map(|loss| loss.at),
            _ => None,
        };
        let found = archives.iter().find_map(|archive| {
            let range = archive.restorable.iter().rfind(|range| moment.is_none_or(|moment| covers(range, moment)))?;
            Some((archive, range, archive.backups.last()?))
        });
        let (archive, range, backup) =
            found.ok_or_else(|| Rejected::Conflict { why: "no backup and WAL reach that time".into() })?;
        let plan = RestoredView {
            snapshot: None,
            repository: archive.repository.clone(),
            backup: backup.id,
            moment: moment.map_or_else(|| range.until.clone(), |moment| moment.to_string()),
            position: "0/2000000".into(),
            size_bytes: backup.size_bytes,
            wal_bytes: 48 << 20,
            source,
        };
        let suffix = match asked.purpose {
            RestorePurpose::NewCluster => "restored",
            RestorePurpose::InPlace => "rollback",
            RestorePurpose::Drill => "drill",
            RestorePurpose::Standby => "standby",
        };
        let name = asked.name.unwrap_or_else(|| format!("{}-{suffix}", plan.source.name));
        let spec = ClusterSpec { members: 1, ..ClusterSpec::named(&name) };
        spec.check()?;
        let mut accepted = None;
        if !asked.dry_run {
            let begun = self.create_cluster(spec).await?;
            accepted = Some(AcceptedView { operation: begun.operation, cluster: begun.cluster, warnings: Vec::new() });
        }
        let (settings, left_out, warnings) = Default::default();
        Ok(RestoreView { plan, nodes: vec!["n1".into()], accepted, settings, left_out, warnings })
    }
}
