//! Repositories, backups and the plans of restores, for people.

use super::layout::{age, or_dash, pairs, table};
use pgstead_api::view::{
    ArchiveView, BackupDetailView, BackupView, HeldClusterView, Mode, ProtectionView, ReachView, RepositoryView,
    RestoreView,
};
use pgstead_types::Bytes;
use serde_json::Value;

/// Several rounds of sending WAL, as for the finding `wal_late`.
const BEHIND_AFTER_MS: u64 = 15_000;

pub fn repositories(all: &[RepositoryView], width: u16) -> String {
    if all.is_empty() {
        return "no repositories; `pgstead repository add` adds one".to_string();
    }
    let row = |one: &RepositoryView| {
        let users: Vec<&str> = one.used_by.iter().map(|cluster| cluster.name.as_str()).collect();
        let [encrypted, append_only] = [one.encrypted, one.append_only].map(|is| if is { "yes" } else { "no" });
        vec![
            one.name.clone(),
            one.url.clone(),
            or_dash(one.endpoint.clone()),
            encrypted.into(),
            append_only.into(),
            users.join(", "),
        ]
    };
    table(&["name", "url", "endpoint", "encrypted", "append-only", "used by"], all.iter().map(row).collect(), width)
}

pub fn repository(view: &RepositoryView, width: u16) -> String {
    let held = view.holds.iter().flatten().map(|cluster| vec![cluster.id.to_string(), cluster.name.clone()]);
    let held = match &view.clusters {
        Some(all) => {
            let head = ["holds cluster", "name", "other names", "stored", "restorable"];
            table(&head, all.iter().map(held_cluster).collect(), width)
        }
        // The controller runs version 0.2.0.
        None => table(&["holds cluster", "name"], held.collect(), width),
    };
    format!("{}\n\n{held}", repositories(std::slice::from_ref(view), width))
}

fn held_cluster(view: &HeldClusterView) -> Vec<String> {
    let others = view.names.iter().filter(|name| Some(*name) != view.name.as_ref());
    let others = others.cloned().collect::<Vec<_>>().join(", ");
    let restorable = match (&view.failure, &view.restorable[..]) {
        (Some(why), _) => format!("cannot be read: {why}"),
        (None, []) => "nothing".to_string(),
        (None, [only]) => format!("from {} to {}", only.from, only.until),
        (None, [first, .., last]) => format!("from {} to {}, with gaps", first.from, last.until),
    };
    let stored = view.failure.is_none().then(|| Bytes(view.stored_bytes).to_string());
    let others = Some(others).filter(|others| !others.is_empty());
    vec![view.id.to_string(), or_dash(view.name.clone()), or_dash(others), or_dash(stored), restorable]
}

pub fn backup(view: &BackupDetailView, width: u16) -> String {
    let one = &view.backup;
    let mut facts = vec![
        ("backup", format!("{} in {}", one.id, view.repository)),
        ("cluster", format!("{} ({})", view.spec["name"].as_str().unwrap_or("?"), view.cluster)),
        ("finished", format!("{}, after {}", one.finished_at, age(one.took_ms))),
        ("member", one.member.clone()),
        ("postgres", view.postgres_major.to_string()),
        ("WAL", format!("from {} to {}, timeline {}", view.start_position, view.end_position, view.timeline)),
        (
            "size",
            format!("{}; {} read, {} written", Bytes(one.size_bytes), Bytes(one.read_bytes), Bytes(one.written_bytes)),
        ),
    ];
    facts.extend(one.kept.then(|| ("kept", "retention never deletes it".to_string())));
    facts.extend(one.flaw.clone().map(|why| ("not restorable", why)));
    let mut parts = vec![pairs(facts, width), format!("SPEC AT THE BACKUP\n{}", spec(&view.spec))];
    if view.newest_spec != view.spec {
        parts.push(format!("NEWEST SPEC, WHICH A RESTORE BEGINS WITH\n{}", spec(&view.newest_spec)));
    }
    parts.join("\n\n")
}

/// In the form of a spec file. TOML has no null, so a spec with one in a table stays JSON.
fn spec(spec: &Value) -> String {
    let mut fields = spec.as_object().cloned().unwrap_or_default();
    fields.retain(|_, value| !value.is_null());
    toml::to_string(&fields).unwrap_or_else(|_| format!("{spec:#}")).trim_end().to_string()
}

/// A line for the prompt of a deletion.
pub fn reach_before_deletion(view: &ProtectionView, mode: Option<Mode>) -> String {
    let name = &view.repository;
    match (&view.restorable, view.wal_age_ms) {
        _ if mode == Some(Mode::Asleep) => {
            format!("Repository {name} got the last commit before the cluster fell asleep.")
        }
        (Some(range), Some(..=BEHIND_AFTER_MS)) => format!("Repository {name} can restore it up to {}.", range.until),
        (Some(range), _) => {
            format!(
                "Repository {name} IS BEHIND: it can restore only up to {}. Later commits are not in it.",
                range.until
            )
        }
        (None, Some(_)) => format!("Repository {name} HAS NO COMPLETE BACKUP of it."),
        (None, None) => format!("Repository {name} MAY LACK THE LAST COMMITS: no leader reports."),
    }
}

/// For forks, restored clusters and rollbacks, until the setting is in their spec.
pub fn no_subscription_workers(cluster: &str) -> String {
    format!(
        "max_logical_replication_workers is 0, so no subscription runs; to lift that: pgstead cluster update {cluster} \
         --set max_logical_replication_workers=4 --restart now"
    )
}

pub fn reach(all: &[ReachView], width: u16) -> String {
    let row = |one: &ReachView| vec![one.node.clone(), one.failure.clone().unwrap_or_else(|| "ok".into())];
    table(&["node", "result"], all.iter().map(row).collect(), width)
}

pub fn archives(all: &[ArchiveView], width: u16) -> String {
    all.iter().map(|one| archive(one, width)).collect::<Vec<_>>().join("\n\n")
}

fn archive(view: &ArchiveView, width: u16) -> String {
    let mut facts = vec![("repository", view.repository.clone())];
    if let Some(why) = &view.failure {
        facts.push(("cannot be read", why.clone()));
        return pairs(facts, width);
    }
    facts.extend(view.restorable.iter().map(|range| ("restorable", format!("from {} to {}", range.from, range.until))));
    facts.extend(view.restorable.is_empty().then(|| ("restorable", "nothing".to_string())));
    facts.push(("stored", Bytes(view.stored_bytes).to_string()));
    facts.push(("verified", view.verified_at.clone().unwrap_or_else(|| "never".into())));
    facts.extend(view.backups.iter().filter(|one| one.kept).map(|one| ("kept", format!("backup {}", one.id))));
    facts.extend(view.damaged.iter().map(|name| ("damaged", name.clone())));
    if view.damaged.iter().any(|name| name.starts_with("FORMAT")) {
        facts.push(("to do", format!("run `pgstead repository repair {}`", view.repository)));
    }
    facts.extend(
        view.backups
            .iter()
            .filter_map(|one| Some(("not restorable", format!("backup {}: {}", one.id, one.flaw.as_ref()?)))),
    );
    let row = |one: &BackupView| {
        let (size, written) = (Bytes(one.size_bytes).to_string(), Bytes(one.written_bytes).to_string());
        vec![
            one.id.to_string(),
            one.finished_at.clone(),
            age(one.took_ms),
            size,
            Bytes(one.read_bytes).to_string(),
            written,
        ]
    };
    let rows = view.backups.iter().filter(|one| one.flaw.is_none()).map(row).collect();
    format!(
        "{}\n\n{}",
        pairs(facts, width),
        table(&["backup", "finished", "took", "size", "read", "written"], rows, width)
    )
}

pub fn restore(view: &RestoreView, width: u16) -> String {
    let plan = &view.plan;
    let mut facts = vec![
        ("data", format!("{} as it was at {}", plan.source.name, plan.moment)),
        ("backup", format!("{} in {}, {}", plan.backup, plan.repository, Bytes(plan.size_bytes))),
        ("WAL", format!("{}, up to {}", Bytes(plan.wal_bytes), plan.position)),
        ("nodes", view.nodes.join(", ")),
    ];
    if let Some(snapshot) = plan.snapshot {
        facts.insert(1, ("snapshot", format!("{snapshot}; the backup is fetched only if it is unusable")));
    }
    let settings: Vec<String> = view.settings.iter().map(|(name, value)| format!("{name} = {value}")).collect();
    let lists = [("settings", &settings), ("left out", &view.left_out)];
    facts.extend(lists.into_iter().filter(|(_, list)| !list.is_empty()).map(|(name, list)| (name, list.join(", "))));
    pairs(facts, width)
}

pub fn protection(view: &ProtectionView, mode: Option<Mode>) -> String {
    let range = match (&view.restorable, view.wal_age_ms) {
        _ if mode == Some(Mode::Asleep) => "got the last commit before the sleep".to_string(),
        (Some(range), _) => format!("restorable from {} to {}", range.from, range.until),
        (None, Some(_)) => "no complete backup is known".to_string(),
        (None, None) => "no leader reports".to_string(),
    };
    let proven = match view.proven_at.as_ref().zip(view.restore_took_ms) {
        Some((at, took)) => format!("proven at {at}, restored in {}", age(took)),
        None => "not proven by a drill".to_string(),
    };
    let deletion = if view.append_only { "append-only" } else { "every host can delete it" };
    format!("{}: {range}; {proven}; {deletion}", view.repository)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_api::view::RangeView;

    #[test]
    fn the_prompt_of_a_deletion_says_how_far_a_repository_reaches_and_whether_it_is_behind() {
        let view = |until: Option<&str>, wal_age_ms| ProtectionView {
            repository: "far".into(),
            restorable: until.map(|until| RangeView { from: "09:00".into(), until: until.into() }),
            wal_age_ms,
            proven_at: None,
            restore_took_ms: None,
            append_only: false,
        };
        let line = |until, wal_age_ms| reach_before_deletion(&view(until, wal_age_ms), None);
        for render in [reach_before_deletion, protection] {
            assert!(render(&view(None, None), Some(Mode::Asleep)).contains("got the last commit"));
        }
        assert_eq!(line(Some("14:03"), Some(3000)), "Repository far can restore it up to 14:03.");
        assert!(line(Some("14:03"), Some(60_000)).contains("IS BEHIND: it can restore only up to 14:03"));
        assert!(line(None, Some(0)).contains("NO COMPLETE BACKUP") && line(None, None).contains("MAY LACK"));
    }
}
