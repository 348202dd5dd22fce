//! Records backup repositories and restores. The list of backups is not recorded: it is read from the repository.

use crate::backups::{BackupNote, RestoreEnd};
use crate::codes::EventKind;
use crate::record::refusal::{conflict, not_found};
use crate::record::state::event_data::EventData;
use crate::record::state::repository::{Drilled, Proven, RepositoryRecord, Restored};
use crate::record::{ClusterChange, ClusterRecord, Record, RecoveryStep, Refusal, Source};
use crate::spec::{ClusterSpec, check_name};
use crate::{ClusterId, OperationId, WallTime};

/// The most repositories in a deployment. The API lists all of them in one answer.
const RECORDED_MAX: usize = 100;

impl ClusterRecord {
    /// True for a fork or a restored cluster, whose data contains the source's passwords and subscriptions.
    pub fn has_source(&self) -> bool {
        self.forked.is_some() || self.restored.is_some()
    }

    /// The backup that this cluster is being restored from, while the first member may still need to read it from the repository.
    pub fn restoring(&self) -> Option<&Restored> {
        self.restored.as_ref().filter(|_| self.begins() && !self.lifecycle.is_deleting())
    }

    pub fn is_drill(&self) -> bool {
        self.restored.as_ref().is_some_and(|restored| restored.drill)
    }
}

impl Record {
    /// True if the record has backup state that a build without backups would drop.
    pub fn has_backups(&self) -> bool {
        !self.repositories.is_empty()
            || self.clusters.values().any(|cluster| cluster.restored.is_some() || cluster.spec.names_backups())
    }

    /// True if version 0.2.0 would drop a field of some repository.
    pub(crate) fn has_newer_repositories(&self) -> bool {
        self.repositories.values().any(RepositoryRecord::has_safeguards)
    }

    pub fn repository(&self, name: &str) -> Result<&RepositoryRecord, Refusal> {
        self.repositories.get(name).ok_or_else(|| not_found("repository", name))
    }

    pub fn drilled(&self, cluster: ClusterId, repository: &str) -> Option<&Drilled> {
        self.drills.get(repository)?.get(&cluster)
    }

    /// Refuses a spec that names an unknown repository.
    pub fn check_repositories(&self, spec: &ClusterSpec) -> Result<(), Refusal> {
        spec.repositories.iter().try_for_each(|name| self.repository(name).map(drop))
    }

    /// Adds a repository. Adding the same repository again under its name updates its location and credentials.
    pub(crate) fn add_repository(&mut self, at: WallTime, new: &RepositoryRecord) -> Result<(), Refusal> {
        check_name("repository name", &new.name).map_err(|error| conflict(error.to_string()))?;
        if let Some(same) = self.repositories.values().find(|held| held.id == new.id && held.name != new.name) {
            return Err(conflict(format!("this repository has already been added as {}; use that name", same.name)));
        }
        match self.repositories.get(&new.name) {
            Some(held) if held.id != new.id => {
                return Err(Refusal::Exists { what: "repository".into(), name: new.name.clone() });
            }
            None if self.repositories.len() >= RECORDED_MAX => {
                return Err(conflict(format!(
                    "a deployment can have at most {RECORDED_MAX} repositories; remove one first"
                )));
            }
            _ => self.repositories.insert(new.name.clone(), new.clone()),
        };
        self.note(
            at,
            EventKind::RepositoryAdded,
            format!("repository {} is at {}", new.name, new.location.url),
            None,
            None,
        );
        Ok(())
    }

    pub(crate) fn remove_repository(&mut self, at: WallTime, name: &str) -> Result<(), Refusal> {
        self.repository(name)?;
        for cluster in self.clusters.values() {
            let user = &cluster.spec.name;
            if cluster.spec.repositories.contains(name) {
                return Err(conflict(format!(
                    "cluster {user} backs up to {name}; change that first with `pgstead cluster update {user} --repository`"
                )));
            }
            if matches!(cluster.source(), Some(Source::Repository(source)) if source.repository == name) {
                return Err(conflict(format!("cluster {user} follows a source in {name}; promote or delete it first")));
            }
            if cluster.restoring().is_some_and(|restored| restored.repository == name) {
                return Err(conflict(format!("cluster {user} is being restored from {name}; wait for that to end")));
            }
        }
        self.repositories.remove(name);
        self.drills.remove(name);
        self.note(at, EventKind::RepositoryRemoved, format!("repository {name} removed; its files stay"), None, None);
        Ok(())
    }

    /// Whether one of the cluster's recent events already reports this fact about a restore or a deletion.
    pub fn has_note(&self, cluster: ClusterId, note: &BackupNote) -> bool {
        let mut events = self.events.iter().filter(|event| event.cluster == Some(cluster) && event.kind == note.kind());
        events.any(|event| event.message == note.to_string())
    }

    pub(crate) fn note_backups(&mut self, at: WallTime, id: ClusterId, note: &BackupNote) -> Result<(), Refusal> {
        if let BackupNote::OlderBackup { older, .. } = note {
            let cluster = self.clusters.get_mut(&id).filter(|cluster| cluster.restoring().is_some());
            let Some(ClusterRecord { restored: Some(restored), revision, .. }) = cluster else {
                return Err(conflict("the cluster is not being restored"));
            };
            (restored.backup, restored.size, restored.wal) = (older.backup, older.size, older.wal);
            *revision += 1;
        }
        self.note(at, note.kind(), note.to_string(), Some(id), None);
        Ok(())
    }

    /// Deletes the cluster of a drill or of a failed restore. A cluster that was ever promoted may hold commits, so it is refused.
    pub(crate) fn end_restore(
        &mut self,
        at: WallTime,
        id: ClusterId,
        deletion: OperationId,
        end: &RestoreEnd,
    ) -> Result<(), Refusal> {
        let cluster = self.clusters.get(&id).cloned().ok_or_else(|| not_found("cluster", id))?;
        let restored = cluster.restoring().ok_or_else(|| conflict("the cluster is not being restored"))?;
        if let Some(asked) = &restored.recovers {
            let step = RecoveryStep::End { failure: end.failure.clone(), report: None };
            return self.take_recovery_step(at, asked.into, asked.operation, &step);
        }
        if self.pending_rollback_of(id).is_some() {
            return Err(conflict("another cluster is about to take its place"));
        }
        // First end the operations that create the cluster and roll back to it, with the restore's result. Deleting the cluster would end
        // those operations with another reason.
        for operation in cluster.creating.into_iter().chain(cluster.takes_place.as_ref().map(|place| place.operation)) {
            self.end_operation(at, operation, end.failure.clone());
        }
        self.change_cluster(at, id, cluster.revision, &ClusterChange::RequestDelete { operation: deletion })?;
        if restored.drill {
            let drills = self.drills.entry(restored.repository.clone()).or_default();
            drills.retain(|cluster, _| self.clusters.contains_key(cluster));
            let held = drills.entry(restored.cluster).or_default();
            let proven = end.failure.is_none().then_some(Proven { at, took_ms: end.took_ms }).or(held.proven);
            *held = Drilled { last_at: at, failure: end.failure.clone(), proven };
        }
        let outcome =
            end.failure.as_ref().map_or_else(|| format!("took {} ms", end.took_ms), |why| format!("failed: {why}"));
        let message = format!("the restore of {} to {} {outcome}", restored.name, restored.moment);
        let data = EventData {
            backup: Some(restored.backup),
            repository: Some(restored.repository.clone()),
            succeeded: Some(end.failure.is_none()),
            took_ms: Some(end.took_ms),
            ..EventData::default()
        };
        let kind = if restored.drill { EventKind::DrillEnded } else { EventKind::RestoreFailed };
        self.note_with(at, kind, message, Some(restored.cluster), None, data);
        Ok(())
    }
}
