//! Repositories, backups and the plans of restores, for people.

use super::layout::{age, or_dash, pairs, table};
use pgstead_api::view::{ArchiveView, BackupView, ProtectionView, ReachView, RepositoryView, RestoreView};
use pgstead_types::Bytes;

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
    format!(
        "{}\n\n{}",
        repositories(std::slice::from_ref(view), width),
        table(&["holds cluster", "name"], held.collect(), width)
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
    facts.extend(view.damaged.iter().map(|name| ("damaged", name.clone())));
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
    let facts = vec![
        ("data", format!("{} as it was at {}", plan.source.name, plan.moment)),
        ("backup", format!("{} in {}, {}", plan.backup, plan.repository, Bytes(plan.size_bytes))),
        ("WAL", format!("{}, up to {}", Bytes(plan.wal_bytes), plan.position)),
        ("nodes", view.nodes.join(", ")),
    ];
    pairs(facts, width)
}

pub fn protection(view: &ProtectionView) -> String {
    let range = match (&view.restorable, view.wal_age_ms) {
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
