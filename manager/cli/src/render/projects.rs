//! Projects with their usage and quotas.

use super::layout::{pairs, size, table};
use pgstead_api::view::{ProjectClusterView, ProjectView};

pub fn projects(all: &[ProjectView], width: u16) -> String {
    if all.is_empty() {
        return "no projects; a token for one cluster sees none".to_string();
    }
    let row = |view: &ProjectView| {
        let notes = [view.over_quota.then_some("over quota"), view.quotas.isolated.then_some("only isolated clusters")];
        let note = Vec::from_iter(notes.into_iter().flatten()).join(", ");
        [view.name.clone()].into_iter().chain(amounts(view)).chain([note]).collect::<Vec<_>>()
    };
    table(&["project", "clusters", "memory", "storage", "note"], all.iter().map(row).collect(), width)
}

pub fn project(view: &ProjectView, width: u16) -> String {
    let [clusters, memory, storage] = amounts(view);
    let mut facts =
        vec![("project", view.name.clone()), ("clusters", clusters), ("memory", memory), ("storage", storage)];
    facts.extend(view.quotas.isolated.then(|| ("runtime", "only isolated clusters".to_string())));
    let facts = pairs(facts, width);
    if view.clusters.is_empty() {
        return facts;
    }
    let row = |one: &ProjectClusterView| {
        let counted = |bytes: u64| size((bytes > 0).then_some(bytes));
        let note = if one.kept { "kept" } else { "" };
        vec![
            one.name.clone(),
            one.members.to_string(),
            counted(one.memory_bytes),
            counted(one.storage_bytes),
            note.into(),
        ]
    };
    let head = ["cluster", "members", "memory", "storage", "note"];
    format!("{facts}\n\n{}", table(&head, view.clusters.iter().map(row).collect(), width))
}

/// The clusters, the memory and the storage, each as `used of quota`, or only the usage if there is no quota.
fn amounts(view: &ProjectView) -> [String; 3] {
    let (usage, quotas) = (&view.usage, &view.quotas);
    let of = |used: String, quota: Option<String>| match quota {
        Some(quota) => format!("{used} of {quota}"),
        None => used,
    };
    let bytes = |used: u64, quota: Option<u64>| of(size(Some(used)), quota.map(|quota| size(Some(quota))));
    [
        of(usage.clusters.to_string(), quotas.clusters.map(|quota| quota.to_string())),
        bytes(usage.memory_bytes, quotas.memory_bytes),
        bytes(usage.storage_bytes, quotas.storage_bytes),
    ]
}
