//! The result of a rehearsal, an upgrade or an undo, as labelled lines.

use pgstead_api::view::UpgradeView;
use pgstead_types::Bytes;
use pgstead_types::upgrades::{UpgradeKind, seconds};

fn line(label: &str, text: &str) -> String {
    format!("{label:<10} {text}")
}

pub fn describe_obstacles(view: &UpgradeView) -> Vec<String> {
    view.obstacles.iter().flat_map(|one| [line("obstacle", &one.problem), line("  remedy", &one.remedy)]).collect()
}

pub fn describe_upgrade(view: &UpgradeView) -> String {
    let mut lines = Vec::new();
    if let (Some(tables), Some(pause)) = (view.tables, view.expected_pause_ms) {
        let tables = if tables == 1 { "1 table".to_string() } else { format!("{tables} tables") };
        lines.push(line("rehearsal", &format!("passed on a fork: {tables}, expected pause {}", seconds(pause))));
    }
    lines.extend(view.progress.iter().map(|progress| line("under way", progress)));
    match &view.failure {
        Some(why) => lines.push(line("failed", why)),
        None => lines.extend(describe_result(view)),
    }
    lines.extend(describe_obstacles(view));
    lines.join("\n")
}

fn describe_result(view: &UpgradeView) -> Vec<String> {
    let (name, to) = (&view.cluster.name, view.to);
    let mut lines = Vec::new();
    if let Some(pause) = view.pause_ms {
        let label = if view.kind == UpgradeKind::Undo { "undo" } else { "upgrade" };
        lines.push(line(label, &format!("{name} runs Postgres {to}; writes paused {}", seconds(pause))));
    }
    for standby in &view.standbys {
        let text = match (standby.delta_bytes.map(Bytes), standby.from_snapshot) {
            (Some(delta), true) => format!("received a delta of {delta}"),
            (Some(delta), false) => format!("was copied before the pause, and received a delta of {delta}"),
            (None, _) => format!("has not taken the delta; `pgstead cluster show {name}` shows its repair"),
        };
        lines.push(line("standby", &format!("{} {text}", standby.member)));
    }
    if let Some(fork) = view.fork.as_ref().map(|fork| &fork.name) {
        let text =
            format!("{fork} runs Postgres {to} for your tests; `pgstead cluster delete {fork} --purge` removes it");
        lines.push(line("fork", &text));
    }
    if let (Some(kept), Some(until), Some(paused)) = (&view.kept, &view.kept_until, &view.paused_at) {
        lines.push(line("kept", &format!("{}, stopped, until {until}", kept.name)));
        lines.push(line("", &format!("`pgstead cluster upgrade {name} --undo` loses the writes after {paused}")));
    }
    if let Some(link) = &view.way_back {
        lines.push(line("way back", &format!("`pgstead cluster upgrade {name} --undo` keeps all writes")));
        lines.push(line("", &format!("`pgstead link remove {link}` ends that, and stops the old cluster")));
    }
    lines.extend(view.unlogged_tables.iter().map(|table| line("emptied", &format!("unlogged table {table}"))));
    lines.extend(view.reindexed.iter().map(|database| line("reindexed", &format!("database {database}"))));
    lines.extend(view.to_do.iter().map(|statement| line("to do", statement)));
    lines
}
