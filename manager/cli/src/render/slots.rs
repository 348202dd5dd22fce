//! Replication slots of a cluster's leader.

use super::layout::{or_dash, size, table, words};
use pgstead_api::view::{SlotView, SlotsView};
use pgstead_types::backups::SLOT_PREFIX;
use pgstead_types::spec::archive;

/// In one line: how much a slot may keep, and how many there are.
pub fn summary(view: &SlotsView) -> String {
    let members = view.slots.iter().filter(|slot| slot.member.is_some()).count();
    let repositories = view.slots.iter().filter(|slot| slot.name.starts_with(SLOT_PREFIX)).count();
    let archives = view.slots.iter().any(|slot| slot.name == archive::SLOT);
    let others = (view.total as usize).saturating_sub(members + repositories + usize::from(archives));
    let archive = if archives { "1 of archive_command, " } else { "" };
    let repositories = if repositories == 0 { String::new() } else { format!("{repositories} of repositories, ") };
    let how = if view.automatic { " (automatic)" } else { "" };
    let budget = match view.budget_bytes {
        Some(_) => format!("each may keep {} of WAL{how}", size(view.budget_bytes)),
        None => "each may keep any amount of WAL".to_string(),
    };
    format!("{members} of members, {repositories}{archive}{others} of users; {budget}")
}

pub fn slots(view: &SlotsView, width: u16) -> String {
    let rows = view.slots.iter().map(row);
    let mut text = table(&["slot", "of", "kind", "active", "keeps", "survives on"], rows.collect(), width);
    let more = (view.total as usize).saturating_sub(view.slots.len());
    if more > 0 {
        text.push_str(&format!("\nand {more} more"));
    }
    text
}

fn row(slot: &SlotView) -> Vec<String> {
    let of = match (&slot.member, &slot.database) {
        (Some(member), _) => member.clone(),
        (None, Some(database)) => format!("database {database}"),
        (None, None) if slot.name.starts_with(SLOT_PREFIX) => "a repository".to_string(),
        (None, None) if slot.name == archive::SLOT => archive::COMMAND.to_string(),
        (None, None) => "-".to_string(),
    };
    let kind = match &slot.plugin {
        Some(plugin) => format!("{} ({plugin})", words(&slot.kind)),
        None => words(&slot.kind),
    };
    let keeps = if slot.lost { "lost".to_string() } else { size(slot.retained_bytes) };
    let survives = Some(slot.ready_on.join(", ")).filter(|names| !names.is_empty());
    vec![slot.name.clone(), of, kind, if slot.active { "yes" } else { "-" }.to_string(), keeps, or_dash(survives)]
}
