//! Creates and deletes projects, and keeps the scopes of tokens in step with the clusters of each project.

use crate::access::changed_value::ChangedValue;
use crate::access::project_clusters::ProjectClusters;
use crate::access::tokens::{AccessChange, Scope};
use crate::codes::EventKind;
use crate::ids::{AccessTokenId, ClusterId};
use crate::projects::{PROJECTS_MAX, ProjectChange, Quotas};
use crate::record::event_data::EventData;
use crate::record::refusal::{conflict, not_found};
use crate::record::{CONSOLE, ClusterRecord, RIGHTS, Record, Refusal};
use crate::spec::{DEFAULT_PROJECT, check_name};
use crate::time::WallTime;
use std::collections::{BTreeMap, BTreeSet};

impl Record {
    /// The quotas of a project, or `None` if there is no such project.
    pub fn quotas_of(&self, project: &str) -> Option<Quotas> {
        self.projects.get(project).copied().or_else(|| (project == DEFAULT_PROJECT).then(Quotas::default))
    }

    /// The names of all projects, with `default`.
    pub fn project_names(&self) -> BTreeSet<&str> {
        self.projects.keys().map(String::as_str).chain([DEFAULT_PROJECT]).collect()
    }

    pub fn clusters_of_project<'a>(&'a self, project: &'a str) -> impl Iterator<Item = &'a ClusterRecord> {
        self.clusters.values().filter(move |cluster| cluster.spec.project_name() == project)
    }

    /// The tokens whose scope is this project.
    pub fn tokens_of_project(&self, project: &str) -> BTreeSet<AccessTokenId> {
        let own = self.tokens.by_id.values().filter(|token| token.scope.project() == Some(project));
        own.map(|token| token.id).collect()
    }

    pub(super) fn change_project(&mut self, at: WallTime, change: &ProjectChange) -> Result<(), Refusal> {
        self.check_has_projects()?;
        let (ProjectChange::Create { name, .. }
        | ProjectChange::SetQuotas { name, .. }
        | ProjectChange::Delete { name }) = change;
        let quotas_before = quota_values(self.quotas_of(name));
        let (kind, message) = match change {
            ProjectChange::Create { name, quotas } => {
                check_name("project name", name).map_err(|error| conflict(error.to_string()))?;
                if self.quotas_of(name).is_some() {
                    return Err(Refusal::Exists { what: "project".into(), name: name.clone() });
                }
                if self.project_names().len() >= PROJECTS_MAX {
                    return Err(conflict(format!(
                        "a deployment has at most {PROJECTS_MAX} projects; delete one first"
                    )));
                }
                self.projects.insert(name.clone(), *quotas);
                let first_event = self.has_format(RIGHTS).then_some(self.next_event);
                self.tokens
                    .projects
                    .insert(name.clone(), ProjectClusters { first_event, ..ProjectClusters::default() });
                (EventKind::ProjectCreated, format!("project {name} was created; quotas: {quotas}"))
            }
            ProjectChange::SetQuotas { name, quotas } => {
                let before = self.quotas_of(name).ok_or_else(|| not_found("project", name))?;
                self.projects.insert(name.clone(), *quotas);
                (EventKind::QuotasChanged, format!("quotas of project {name}: {quotas} (were: {before})"))
            }
            ProjectChange::Delete { name } => {
                self.delete_project(at, name)?;
                (EventKind::ProjectDeleted, format!("project {name} was deleted"))
            }
        };
        let mut data = EventData::default();
        if self.has_format(RIGHTS) {
            data.changes = ChangedValue::between("quotas", &quotas_before, &quota_values(self.quotas_of(name)));
            data.project = Some(name.clone());
        }
        self.note_with(at, kind, message, None, None, data);
        Ok(())
    }

    fn check_has_projects(&self) -> Result<(), Refusal> {
        match self.has_format(CONSOLE) {
            true => Ok(()),
            false => Err(conflict("projects need this version of pgstead on every host; finish the upgrade first")),
        }
    }

    fn delete_project(&mut self, at: WallTime, name: &str) -> Result<(), Refusal> {
        if name == DEFAULT_PROJECT {
            return Err(conflict("the project default cannot be deleted"));
        }
        self.quotas_of(name).ok_or_else(|| not_found("project", name))?;
        if let Some(cluster) = self.clusters_of_project(name).next() {
            return Err(conflict(format!(
                "project {name} still has cluster {0}; move it with `pgstead cluster update {0} --project default`, or \
                 delete it permanently and wait until it is gone",
                cluster.spec.name
            )));
        }
        // A later project of this name must not inherit the tokens.
        self.revoke_all(at, self.tokens_of_project(name));
        self.projects.remove(name);
        self.tokens.projects.remove(name);
        if let Some(sso) = &mut self.tokens.sso {
            sso.forget_project(name);
        }
        self.tokens.link_projects();
        Ok(())
    }

    fn revoke_all(&mut self, at: WallTime, tokens: BTreeSet<AccessTokenId>) {
        for id in tokens {
            // This is refused only for a token that has just been revoked with its parent.
            let _revoked_already = self.change_access(at, &AccessChange::Revoke { id, by: id });
        }
    }

    /// Returns the project of a new token with its clusters, if the scope is a project whose clusters are not listed yet.
    /// Only `default` can be in that state: it costs nothing until it has a token.
    pub(super) fn list_for_scope(&self, scope: &Scope) -> Result<Option<(String, ProjectClusters)>, Refusal> {
        let Some(name) = scope.project() else { return Ok(None) };
        self.check_has_projects()?;
        self.quotas_of(name).ok_or_else(|| not_found("project", name))?;
        if self.tokens.projects.contains_key(name) {
            return Ok(None);
        }
        let present = self.clusters_of_project(name).map(|cluster| cluster.id).collect();
        Ok(Some((name.to_string(), ProjectClusters { present, ..ProjectClusters::default() })))
    }

    /// Shows a new or moved cluster to the tokens of its project, and hides it from those of all other projects.
    pub(super) fn enter_project(&mut self, cluster: ClusterId) {
        let Some(held) = self.clusters.get(&cluster) else { return };
        for (name, listed) in &mut self.tokens.projects {
            listed.forget(cluster);
            if name == held.spec.project_name() {
                listed.add(cluster, |id| self.clusters.contains_key(&id));
            }
        }
        self.tokens.link_projects();
    }

    /// After a move, takes the cluster from the tokens that the former project has issued for it. Otherwise the project could keep the
    /// cluster through such a token. A token that has no cluster left is revoked.
    pub(super) fn follow_move(&mut self, at: WallTime, before: &ClusterRecord) {
        if self.clusters.get(&before.id).is_none_or(|now| now.spec.project == before.spec.project) {
            return;
        }
        self.enter_project(before.id);
        let mut emptied = BTreeSet::new();
        for id in self.tokens.families(self.tokens_of_project(before.spec.project_name())) {
            if let Some(Scope::Cluster { ids }) = self.tokens.by_id.get_mut(&id).map(|token| &mut token.scope)
                && ids.remove(&before.id)
                && ids.is_empty()
            {
                emptied.insert(id);
            }
        }
        self.revoke_all(at, emptied);
    }
}

fn quota_values(quotas: Option<Quotas>) -> BTreeMap<String, String> {
    let Quotas { clusters, memory, storage, isolated } = quotas.unwrap_or_default();
    let mut values = BTreeMap::new();
    values.extend(clusters.map(|quota| ("clusters".to_string(), quota.to_string())));
    values.extend(memory.map(|quota| ("memory".to_string(), quota.to_string())));
    values.extend(storage.map(|quota| ("storage".to_string(), quota.to_string())));
    values.extend(isolated.then(|| ("isolated".to_string(), "true".to_string())));
    values
}
