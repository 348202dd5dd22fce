//! The changes that `pgstead apply` would make, and their text.

use crate::plain::one_line;
use crate::render;
use pgstead_api::{DifferenceView, PlanAction, PlanView};
use pgstead_types::ClusterId;
use pgstead_types::projects::Quotas;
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
}

#[derive(Debug, Serialize)]
pub struct ProjectPlan {
    pub name: String,
    /// `None` for a new project.
    pub before: Option<Quotas>,
    pub after: Quotas,
}

#[derive(Debug, Serialize)]
pub struct Pruned {
    pub id: ClusterId,
    pub name: String,
    pub project: String,
}

impl Plan {
    pub fn clusters_to(&self, action: PlanAction) -> impl Iterator<Item = &PlanView> {
        self.clusters.iter().filter(move |plan| plan.action == action)
    }

    pub fn in_words(&self, width: u16) -> String {
        let mut lines = Vec::new();
        for ProjectPlan { name, before, after } in &self.projects {
            lines.push(match before {
                None => format!("+ project {name}, quotas: {after}"),
                Some(before) => format!("~ project {name}, quotas: {before} -> {after}"),
            });
        }
        for (sign, action) in [('~', PlanAction::Update), ('+', PlanAction::Create)] {
            for plan in self.clusters_to(action) {
                lines.push(format!("{sign} cluster {}", plan.name));
                let shown = plan.differences.iter().filter(|one| action == PlanAction::Update || !one.after_is_derived);
                lines.extend(shown.map(|one| format!("    {}", one_line(&difference(one, action)))));
                lines.extend(plan.losses.iter().map(|loss| format!("    ! {}", one_line(loss))));
                if !plan.ended_sessions.is_empty() {
                    lines.push(format!("    These sessions end:\n{}", render::sessions(&plan.ended_sessions, width)));
                }
            }
        }
        lines.extend(self.pruned.iter().map(|one| format!("- cluster {} of project {}", one.name, one.project)));
        let [create, update, keep] =
            [PlanAction::Create, PlanAction::Update, PlanAction::None].map(|action| self.clusters_to(action).count());
        lines.push(match self.changed {
            true => format!(
                "\nclusters: {create} to create, {update} to change, {} to delete, {keep} unchanged",
                self.pruned.len()
            ),
            false => "nothing to change: the deployment matches the file".to_string(),
        });
        lines.join("\n")
    }
}

fn difference(one: &DifferenceView, action: PlanAction) -> String {
    // A role or a database has no default.
    let is_object = one.name.starts_with("roles.") || one.name.starts_with("databases.");
    let said = |value: &Option<String>, is_derived: bool| match value {
        Some(text) if is_derived => format!("{text} (derived)"),
        Some(text) => text.clone(),
        None if is_object => "not in the spec".to_string(),
        None => "default".to_string(),
    };
    let (before, after) = (said(&one.before, one.before_is_derived), said(&one.after, one.after_is_derived));
    match action {
        PlanAction::Create => format!("{}: {after}", one.name),
        _ => format!("{}: {before} -> {after}{}", one.name, if one.needs_restart { " (needs a restart)" } else { "" }),
    }
}
