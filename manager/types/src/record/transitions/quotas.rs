//! Holds new and changed specs against their project's quotas. The check is part of applying an entry, so two requests cannot both take
//! the last place. It reads only specs: moves and replacements of members change no spec, and never meet a quota.

use crate::projects::{Quotas, Usage};
use crate::record::refusal::{conflict, not_found};
use crate::record::{ClusterChange, ClusterRecord, Record, Refusal};
use crate::spec::ClusterSpec;

/// How quotas apply to a new cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    /// The cluster must fit.
    Addition,
    /// The cluster replaces another one in a rollback. That repairs data, so it may take a project over its quotas. A project that is
    /// over them already must delete a cluster first, or rollbacks could pile up kept clusters without end.
    Replacement,
    /// A restore drill does not count.
    Drill,
}

impl ClusterRecord {
    /// Deleted clusters that are kept count, so undeleting one needs no room.
    pub fn counts_for_quotas(&self) -> bool {
        !self.is_drill() && !self.lifecycle.is_deleting()
    }
}

impl Record {
    pub fn usage_of(&self, project: &str) -> Usage {
        let counted = self.clusters_of_project(project).filter(|cluster| cluster.counts_for_quotas());
        counted.fold(Usage::default(), |sum, cluster| sum.plus(Usage::of(&cluster.spec)))
    }

    /// Refuses a spec whose project does not exist, or has no room for it. `held` is the cluster that gets the spec, unless it is new.
    pub fn check_project(&self, held: Option<&ClusterRecord>, spec: &ClusterSpec) -> Result<(), Refusal> {
        let (name, quotas) = (spec.project_name(), self.quotas_for(spec)?);
        if let Some(moved) = held.filter(|held| held.spec.project != spec.project) {
            self.check_can_move(moved)?;
        }
        quotas.check_isolation(held.map(|held| &held.spec), spec).map_err(|why| Refusal::OverQuota { why })?;
        if quotas.is_unlimited() || held.is_some_and(|held| !held.counts_for_quotas()) {
            return Ok(());
        }
        // A cluster that is older than the quota may keep a spec that cannot be counted, but it gets no more members.
        let stays = held.filter(|held| held.spec.project == spec.project);
        let tolerated = stays.filter(|held| spec.members <= held.spec.members && spec.warm <= held.spec.warm);
        let tolerated = tolerated.filter(|held| spec.autoscale.readers_max() <= held.spec.autoscale.readers_max());
        let tolerated = tolerated.map(|held| quotas.missing_keys(&held.spec)).unwrap_or_default();
        let missing = Vec::from_iter(quotas.missing_keys(spec).into_iter().filter(|key| !tolerated.contains(key)));
        if !missing.is_empty() {
            return Err(Refusal::OverQuota {
                why: format!(
                    "the quotas of project {name} count {} of each cluster, and the spec of {} lacks that; add it to \
                     the spec. A fork takes it from its source",
                    missing.join(" and "),
                    spec.name
                ),
            });
        }
        let others = self.clusters_of_project(name).filter(|other| held.is_none_or(|held| held.id != other.id));
        let others = others.filter(|other| other.counts_for_quotas());
        let after = others.fold(Usage::of(spec), |sum, other| sum.plus(Usage::of(&other.spec)));
        match quotas.exceeded(self.usage_of(name), after) {
            None => Ok(()),
            Some(excess) => Err(over_quota(name, &format!("would have {excess}"))),
        }
    }

    pub(super) fn admit_to_project(&self, spec: &ClusterSpec, admission: Admission) -> Result<(), Refusal> {
        let (name, quotas) = (spec.project_name(), self.quotas_for(spec)?);
        match admission {
            Admission::Addition => self.check_project(None, spec),
            Admission::Replacement => match quotas.exceeded(Usage::default(), self.usage_of(name)) {
                None => Ok(()),
                Some(excess) => Err(over_quota(name, &format!("already has {excess}"))),
            },
            Admission::Drill => Ok(()),
        }
    }

    /// Checks only the changes that a request makes. The return to earlier settings is a repair, even if it raises `memory`.
    pub(super) fn check_change_in_project(&self, held: &ClusterRecord, change: &ClusterChange) -> Result<(), Refusal> {
        match change {
            ClusterChange::UpdateSpec { spec, .. }
            | ClusterChange::ChangeMembers { spec, .. }
            | ClusterChange::ChangeSettings { spec, .. } => self.check_project(Some(held), spec),
            _ => Ok(()),
        }
    }

    fn quotas_for(&self, spec: &ClusterSpec) -> Result<Quotas, Refusal> {
        self.quotas_of(spec.project_name()).ok_or_else(|| not_found("project", spec.project_name()))
    }

    /// The clusters of a rollback share their passwords, and can take each other's place. So they stay in one project.
    fn check_can_move(&self, cluster: &ClusterRecord) -> Result<(), Refusal> {
        let leads_to = |from: &ClusterRecord, to: &ClusterRecord| {
            from.aside.is_some_and(|aside| aside.to == to.id)
                || from.takes_place.as_ref().is_some_and(|place| place.of == to.id)
        };
        let mut others = self.clusters.values().filter(|other| !other.lifecycle.is_deleting());
        match others.find(|other| leads_to(cluster, other) || leads_to(other, cluster)) {
            None => Ok(()),
            Some(other) => Err(conflict(format!(
                "a rollback links cluster {} with {}, so they must stay in one project; permanently delete the one that \
                 is kept aside, then move the other",
                cluster.spec.name, other.spec.name
            ))),
        }
    }
}

fn over_quota(project: &str, state: &str) -> Refusal {
    Refusal::OverQuota {
        why: format!(
            "project {project} {state}; nothing was done. Shrink or permanently delete a cluster, or ask an admin to \
             raise the quota. Kept clusters count too; `pgstead project show {project}` lists them"
        ),
    }
}
