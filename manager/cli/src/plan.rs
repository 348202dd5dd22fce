//! The changes that `pgstead apply` would make, and their text.

use crate::plain::one_line;
use crate::render;
use pgstead_api::{DifferenceView, HIDDEN, PlanAction, PlanView};
use pgstead_types::ClusterId;
use pgstead_types::projects::Quotas;
use pgstead_types::record::KEEP_DEFAULT;
use serde::Serialize;

#[derive(Debug, Default, Serialize)]
pub struct Plan {
    /// Whether the deployment differs from the file.
    pub changed: bool,
    /// Only the projects that differ.
    pub projects: Vec<ProjectPlan>,
    /// Each cluster of the file.
    pub clusters: Vec<PlanView>,
    pub pruned: Vec<Pruned>,
    /// The indexes of `clusters`, in the order of their changes.
    #[serde(skip)]
    pub order: Vec<usize>,
}

#[derive(Debug, Serialize)]
pub struct ProjectPlan {
    pub name: String,
    /// `None` for a new project.
    pub before: Option<Quotas>,
    pub after: Quotas,
    /// The parts of the change that need `--accept-loss`.
    pub losses: Vec<String>,
}

impl ProjectPlan {
    pub fn new(name: &str, before: Option<Quotas>, after: Quotas) -> Self {
        let old = before.unwrap_or_default();
        let removed = [
            ("clusters", old.clusters.is_some() && after.clusters.is_none()),
            ("memory", old.memory.is_some() && after.memory.is_none()),
            ("storage", old.storage.is_some() && after.storage.is_none()),
            ("isolated", old.isolated && !after.isolated),
        ];
        let losses = removed.into_iter().filter(|(_, is_removed)| *is_removed);
        let losses = losses.map(|(key, _)| format!("{key}: the quota is removed")).collect();
        Self { name: name.to_string(), before, after, losses }
    }
}

#[derive(Debug, Serialize)]
pub struct Pruned {
    pub id: ClusterId,
    pub name: String,
    pub project: String,
    /// Somebody has restored it by hand, probably during an incident.
    pub restored: bool,
}

impl Plan {
    pub fn clusters_to(&self, action: PlanAction) -> impl Iterator<Item = &PlanView> {
        self.clusters.iter().filter(move |plan| plan.action == action)
    }

    /// Whether the clusters whose specs match the file also run with them.
    pub fn is_in_effect(&self) -> bool {
        !self.differs_in_postgres() && self.clusters_to(PlanAction::None).all(|one| one.operation.is_none())
    }

    /// Whether Postgres refuses an object of the file, has one in another form, or needs a restart. A running operation is no difference.
    pub fn differs_in_postgres(&self) -> bool {
        let differs = |one: &PlanView| !one.refused.is_empty() || !one.drifted.is_empty() || !one.waiting.is_empty();
        self.clusters_to(PlanAction::None).any(differs)
    }

    /// Whether the file has values of secret settings that the token may not compare.
    pub fn is_incomplete(&self) -> bool {
        self.clusters.iter().any(|one| !one.not_compared.is_empty())
    }

    /// The projects and clusters whose changes need `--accept-loss`.
    pub fn losing(&self) -> Vec<String> {
        let projects = self.projects.iter().filter(|one| !one.losses.is_empty());
        let mut all = Vec::from_iter(projects.map(|one| format!("project {}", one.name)));
        all.extend(self.clusters.iter().filter(|one| !one.losses.is_empty()).map(|one| one.name.clone()));
        all.extend(self.pruned.iter().filter(|one| one.restored || self.may_rename()).map(|one| one.name.clone()));
        all
    }

    /// A table with a changed name deletes one cluster, and creates an empty one.
    fn may_rename(&self) -> bool {
        !self.pruned.is_empty() && self.clusters_to(PlanAction::Create).next().is_some()
    }

    pub fn in_words(&self, width: u16) -> String {
        let mut lines = Vec::new();
        for ProjectPlan { name, before, after, losses } in &self.projects {
            lines.push(match before {
                None => format!("+ project {name}, quotas: {after}"),
                Some(before) => format!("~ project {name}, quotas: {before} -> {after}"),
            });
            lines.extend(losses.iter().map(|loss| format!("    ! {loss}")));
        }
        for (sign, action) in [('~', PlanAction::Update), ('+', PlanAction::Create)] {
            for plan in self.clusters_to(action) {
                lines.push(format!("{sign} cluster {}", plan.name));
                let shown = plan.differences.iter().filter(|one| action == PlanAction::Update || !one.after_is_derived);
                lines.extend(shown.map(|one| format!("    {}", one_line(&difference(one, action)))));
                lines.extend(plan.losses.iter().map(|loss| format!("    ! {}", one_line(loss))));
                lines.extend(plan.kept.iter().map(|kept| format!("    = {}", one_line(kept))));
                if !plan.ended_sessions.is_empty() {
                    lines.push(format!("    These sessions end:\n{}", render::sessions(&plan.ended_sessions, width)));
                }
            }
        }
        for one in &self.pruned {
            lines.push(format!("- cluster {} of project {}", one.name, one.project));
            lines.push(format!("    ! it stops now, and its data is removed after {KEEP_DEFAULT}"));
            if one.restored {
                lines.push(
                    "    ! it was restored from a backup, and may hold the only copy of newer writes".to_string(),
                );
            }
            if self.may_rename() {
                lines.push("    ! a cluster cannot be renamed: the new ones start empty".to_string());
            }
        }
        for plan in self.clusters_to(PlanAction::None) {
            let running = plan.operation.map(|operation| format!("operation {operation} has not ended"));
            let parts = plan.refused.iter().chain(&plan.drifted).chain(&plan.waiting).chain(&running);
            lines.extend(parts.map(|part| format!("? cluster {}: {}", plan.name, one_line(part))));
        }
        for plan in &self.clusters {
            lines.extend(plan.not_compared.iter().map(|name| {
                format!(
                    "? cluster {}: settings.{} is not compared; use an owner's token, or write \"{HIDDEN}\" as its value",
                    plan.name,
                    one_line(name)
                )
            }));
        }
        let [create, update, keep] =
            [PlanAction::Create, PlanAction::Update, PlanAction::None].map(|action| self.clusters_to(action).count());
        lines.push(match self.changed {
            true => format!(
                "\nclusters: {create} to create, {update} to change, {} to delete, {keep} unchanged",
                self.pruned.len()
            ),
            false if !self.is_in_effect() => {
                "nothing to change, but the parts marked with ? are not in effect".to_string()
            }
            false if self.is_incomplete() => "no difference found, but the parts marked with ? are unknown".to_string(),
            false => "nothing to change: the deployment matches the file".to_string(),
        });
        lines.join("\n")
    }
}

/// Whether `--restart` restarts the members for these changes. It does not for `logical_replication` alone, although that needs a restart.
pub fn obeys_restart(differences: &[DifferenceView]) -> bool {
    differences.iter().any(|one| one.needs_restart && one.name != "logical_replication")
}

pub fn difference(one: &DifferenceView, action: PlanAction) -> String {
    // A role or a database has no default.
    let is_object = one.name.starts_with("roles.") || one.name.starts_with("databases.");
    let said = |value: &Option<String>, is_derived: bool| match value {
        Some(text) if is_derived => format!("{text} (derived)"),
        Some(text) => text.clone(),
        None if is_object => "not in the spec".to_string(),
        None if ["image", "egress"].contains(&one.name.as_str()) => "none".to_string(),
        None => "default".to_string(),
    };
    let (before, after) = (said(&one.before, one.before_is_derived), said(&one.after, one.after_is_derived));
    match action {
        PlanAction::Create => format!("{}: {after}", one.name),
        _ => format!("{}: {before} -> {after}{}", one.name, if one.needs_restart { " (needs a restart)" } else { "" }),
    }
}
