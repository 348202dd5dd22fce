//! Adds a repository, changes how the hosts reach it, and repairs its key object. A change is recorded only after every host has tried it.

use super::api_errors::refused;
use super::{keeping, removals};
use crate::admin_requests::node_backend::NodeBackend;
use crate::backups::detached_threads::{blocking, in_time};
use crate::backups::peer_requests::Call;
use async_trait::async_trait;
use pgstead_api::backend::Rejected;
use pgstead_api::stores::{Keep, PlanRemoval, RemoveBackups, StoreService, UpdateRepository};
use pgstead_api::view::{ArchiveView, JobView, PreviewView, ReachView, RemovalView, RepairView};
use pgstead_backups::{Repaired, Repository, Survey, repair, survey};
use pgstead_types::backups::{Location, RecoveryKey};
use pgstead_types::record::{BACKUPS, Command, NodeRecord, OPERATOR, RepositoryRecord, SAFEGUARDS};
use pgstead_types::{BackupId, WallTime};

impl NodeBackend {
    pub(super) async fn reach(&self, nodes: Vec<&NodeRecord>, call: &Call) -> Vec<ReachView> {
        let answers =
            futures::future::join_all(nodes.iter().map(|node| self.backups.nodes.ask::<()>(node.id, call))).await;
        let view = |(node, answer): (&NodeRecord, anyhow::Result<()>)| ReachView {
            node: node.name.clone(),
            failure: answer.err().map(|why| format!("{why:#}")),
        };
        nodes.into_iter().zip(answers).map(view).collect()
    }

    pub(super) async fn create_or_open_repository(
        &self,
        name: String,
        location: Location,
        key: Option<RecoveryKey>,
    ) -> Result<(), Rejected> {
        self.check_format(BACKUPS, "a repository")?;
        let Survey { location, .. } = self.survey(location).await?;
        let held = self.consensus.record().repositories.get(&name).cloned();
        let is_new = held.is_none();
        let unlock = move || {
            // Initialize the repository's storage only if its name is new to the record. If a recorded repository is not found at its
            // location, it must not be replaced by an empty one.
            if is_new {
                Repository::ensure(&location, key.as_ref())?;
            }
            Repository::unlock(&name, &location, key.as_ref())
        };
        let mut repository = blocking(unlock).await.map_err(refused)?;
        // If the key read from the repository differs from the key in the record, the repository's `FORMAT` object, which holds the key, is
        // damaged. An unencrypted `FORMAT` without a checksum shows damage in no other way.
        if held.is_some_and(|held| held.id == repository.id && held.key != repository.key) {
            return Err(refused(format!(
                "FORMAT is damaged; run `pgstead repository repair {}` first",
                repository.name
            )));
        }
        // While some host still runs an older build, record the repository without the encrypted copy of its key (`wrapped_key`), as
        // version 0.2.0 would. A finding later asks the operator for the key.
        repository.wrapped_key.take_if(|_| self.check_format(SAFEGUARDS, "").is_err());
        self.try_and_record(repository, "Add it again with the same recovery key").await
    }

    async fn survey(&self, location: Location) -> Result<Survey, Rejected> {
        self.check_hosts_know(&location).await?;
        let asked = location.clone();
        let mut survey = in_time(&location, move || survey(&asked)).await.map_err(refused)?;
        survey.location.literal_prefix &= survey.found.is_some() || self.check_format(SAFEGUARDS, "").is_ok();
        Ok(survey)
    }

    async fn check_hosts_know(&self, location: &Location) -> Result<(), Rejected> {
        if location.is_azure_or_google() {
            return self.ensure_format(OPERATOR, "a repository on Azure or Google Cloud Storage").await;
        }
        match location.has_safeguards() {
            true => self.check_format(SAFEGUARDS, "a repository with these options for S3"),
            false => Ok(()),
        }
    }

    async fn try_and_record(&self, repository: RepositoryRecord, remedy: &str) -> Result<(), Rejected> {
        self.check_hosts_know(&repository.location).await?;
        let (record, facts) = (self.consensus.record(), self.facts()?);
        // A repository that no cluster uses may be read-only, for restores alone.
        let is_used = record.clusters.values().any(|cluster| cluster.spec.repositories.contains(&repository.name));
        let call = match (is_used || repository.location.append_only, self.check_format(SAFEGUARDS, "")) {
            (false, _) => Call::Find(repository.clone()),
            // Check only that the hosts can access the repository, not that its `FORMAT` object is intact. The operator may need to record
            // a new access key in order to repair that object.
            (true, Ok(())) => Call::CheckAccess(repository.clone()),
            (true, Err(_)) => Call::Check(repository.clone()),
        };
        let reachable = record.nodes.values().filter(|node| facts.is_reachable(node.id)).collect();
        for ReachView { node, failure } in self.reach(reachable, &call).await {
            if let Some(why) = failure {
                return Err(refused(format!("{node} cannot use the repository: {why}. Every host needs it. {remedy}")));
            }
        }
        self.propose(Command::AddRepository { at: WallTime::now(), repository }).await.map(drop)
    }
}

#[async_trait]
impl StoreService for NodeBackend {
    async fn preview_repository(&self, name: &str, location: Location) -> Result<PreviewView, Rejected> {
        let Survey { found, .. } = self.survey(location).await?;
        let record = self.consensus.record();
        let held = record.repositories.get(name);
        if let Some(held) = held.filter(|held| found.is_none_or(|found| found.id != held.id)) {
            return Err(refused(format!(
                "repository {name} exists already at {}, and the given place is empty or holds another repository. Check the URL, and that the share is mounted. To give the name to another repository, run `pgstead repository remove {name}` first",
                held.location.url
            )));
        }
        Ok(found.map_or_else(PreviewView::default, |found| PreviewView {
            exists: true,
            encrypted: found.encrypted,
            clusters: found.clusters,
            append_only: held.is_some_and(|held| held.location.append_only),
        }))
    }

    async fn update_repository(&self, name: &str, change: UpdateRepository) -> Result<(), Rejected> {
        let held = self.consensus.record().repository(name)?.clone();
        let location = change.apply_to(held.location.clone()).map_err(refused)?;
        self.try_and_record(RepositoryRecord { location, ..held }, "Nothing was changed").await
    }

    async fn repair_repository(&self, name: &str, key: Option<RecoveryKey>) -> Result<RepairView, Rejected> {
        let held = self.consensus.record().repository(name)?.clone();
        let asked = held.clone();
        let Repaired { record: repaired, written, has_new_recovery_key } =
            in_time(&held.location, move || repair(&asked, key.as_ref())).await.map_err(refused)?;
        let record = self.consensus.record();
        if repaired != held && self.check_format(SAFEGUARDS, "").is_ok() {
            // Read the repository's location from the record again, because it may have changed during the repair.
            let location = record.repository(name)?.location.clone();
            let repository = RepositoryRecord { location, ..repaired };
            self.propose(Command::AddRepository { at: WallTime::now(), repository }).await?;
        }
        let users = record.clusters.values().filter(|cluster| cluster.spec.repositories.contains(name));
        futures::future::join_all(users.map(|cluster| self.backups.nodes.look_again(cluster.id, name))).await;
        Ok(RepairView { written, has_new_recovery_key })
    }

    async fn plan_removal(&self, source: &str, asked: PlanRemoval) -> Result<Vec<RemovalView>, Rejected> {
        removals::preview(&self.backups.nodes, source, &asked).await
    }

    async fn remove_backups(&self, source: String, id: BackupId, asked: RemoveBackups) -> Result<JobView, Rejected> {
        removals::follow(&self.backups, source, id, asked).await
    }

    async fn keep_backup(
        &self,
        source: &str,
        repository: Option<&str>,
        id: BackupId,
        how_long: Keep,
    ) -> Result<ArchiveView, Rejected> {
        // An older host would spare the backup, but only because it would report damage and stop all retention.
        if how_long == Keep::Forever {
            self.ensure_format(OPERATOR, "keeping a backup").await?;
        }
        keeping::change(&self.backups, source, repository, id, how_long).await
    }
}
