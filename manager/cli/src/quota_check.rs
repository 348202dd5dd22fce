//! Holds all changes of a file against the quotas together, before `pgstead apply` makes any. The record checks each change again.

use crate::exit::{Exit, Failure};
use crate::plan::Plan;
use pgstead_api::PlanAction;
use pgstead_api::view::ProjectView;
use pgstead_types::Bytes;
use pgstead_types::projects::{Quotas, Usage};
use pgstead_types::spec::ClusterSpec;
use std::collections::BTreeMap;

/// The quotas and the usage of each project that the token sees.
#[derive(Clone)]
struct Projects(BTreeMap<String, (Quotas, Usage)>);

impl Projects {
    fn new(views: &[ProjectView]) -> Self {
        let entry = |view: &ProjectView| {
            let (memory, storage) = (Bytes(view.usage.memory_bytes), Bytes(view.usage.storage_bytes));
            (view.name.clone(), (Quotas::from(view.quotas), Usage { clusters: view.usage.clusters, memory, storage }))
        };
        Self(views.iter().map(entry).collect())
    }

    fn has(&self, spec: &ClusterSpec) -> bool {
        self.0.contains_key(spec.project_name())
    }

    /// Counts a change, by the rules of `Record::check_project`. `before` is `None` for a new cluster.
    fn admit(&mut self, before: Option<&ClusterSpec>, after: &ClusterSpec) -> Result<(), String> {
        let name = after.project_name();
        let Some((quotas, earlier)) = self.0.get(name).copied() else { return Ok(()) };
        quotas.check_isolation(before, after)?;
        let tolerated = before.filter(|before| before.project == after.project && after.members <= before.members);
        let tolerated = tolerated.map(|before| quotas.missing_keys(before)).unwrap_or_default();
        if let Some(key) = quotas.missing_keys(after).into_iter().find(|key| !tolerated.contains(key)) {
            return Err(format!("the quotas of project {name} count {key} of each cluster; add that key"));
        }
        if let Some(before) = before
            && let Some((_, usage)) = self.0.get_mut(before.project_name())
        {
            *usage = without(*usage, Usage::of(before));
        }
        let (_, usage) = self.0.entry(name.to_string()).or_default();
        *usage = usage.plus(Usage::of(after));
        match quotas.exceeded(earlier, *usage) {
            None => Ok(()),
            Some(excess) => Err(format!(
                "with this file, project {name} would have {excess}. Ask for less, or raise the quota. A pruned or deleted \
                 cluster counts while it is kept"
            )),
        }
    }
}

fn without(all: Usage, part: Usage) -> Usage {
    Usage {
        clusters: all.clusters.saturating_sub(part.clusters),
        memory: Bytes(all.memory.0.saturating_sub(part.memory.0)),
        storage: Bytes(all.storage.0.saturating_sub(part.storage.0)),
    }
}

/// Changes that may make room come first.
fn rank(before: Option<&ClusterSpec>, after: &ClusterSpec) -> u8 {
    let Some(before) = before else { return 3 };
    let (old, new) = (Usage::of(before), Usage::of(after));
    match before.project == after.project {
        true if new.memory <= old.memory && new.storage <= old.storage => 0,
        false => 1,
        true => 2,
    }
}

/// Sets the plan's order, and refuses a change that its project would refuse at its turn. `wanted` has the specs of `plan.clusters`, each
/// with its project. `held` has the present specs.
pub fn check(
    plan: &mut Plan,
    wanted: &[ClusterSpec],
    held: &[ClusterSpec],
    projects: &[ProjectView],
) -> Result<(), Failure> {
    let held: BTreeMap<&str, &ClusterSpec> = held.iter().map(|spec| (spec.name.as_str(), spec)).collect();
    let before = |index: usize| held.get(wanted[index].name.as_str()).copied();
    plan.order = Vec::from_iter(0..wanted.len());
    plan.order.sort_by_key(|index| rank(before(*index), &wanted[*index]));
    let present = Projects::new(projects);
    let mut coming = present.clone();
    for project in &plan.projects {
        coming.0.entry(project.name.clone()).or_default().0 = project.after;
    }
    for index in plan.order.iter().copied() {
        let (before, after, planned) = (before(index), &wanted[index], &mut plan.clusters[index]);
        if planned.action == PlanAction::None {
            continue;
        }
        let refused = |why: String| Failure::new(Exit::Refused, format!("cluster {}: {why}", after.name));
        // The server has judged this cluster alone. Its refusal stands, unless it is about quotas or a project that the file creates.
        let is_countable = coming.has(after) && (before.is_some() || planned.action == PlanAction::Create);
        if let Some(why) = planned.project_refusal.take()
            && (!is_countable || (present.has(after) && present.clone().admit(before, after).is_ok()))
        {
            return Err(refused(why));
        }
        if is_countable {
            coming.admit(before, after).map_err(|why| refused(format!("{why}. Nothing was done")))?;
        }
    }
    Ok(())
}
