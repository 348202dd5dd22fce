//! Operations and events.

use super::layout::{or_dash, pairs, table, words};
use crate::plain::one_line;
use pgstead_api::view::{EventView, OperationView};

fn kind(view: &OperationView) -> String {
    view.member_action.map_or_else(|| words(&view.exact_kind()), |action| format!("{} member", action.as_str()))
}

fn state(view: &OperationView) -> String {
    if view.cancelled { "cancelled".to_string() } else { words(&view.state) }
}

pub fn operations(all: &[OperationView], width: u16) -> String {
    if all.is_empty() {
        return "no operations".to_string();
    }
    let row = |one: &OperationView| {
        vec![
            one.id.to_string(),
            kind(one),
            one.cluster.name.clone(),
            state(one),
            or_dash(one.failure.clone().filter(|_| !one.cancelled).or(one.progress.clone())),
        ]
    };
    table(&["operation", "kind", "cluster", "state", "detail"], all.iter().map(row).collect(), width)
}

pub fn operation(view: &OperationView, width: u16) -> String {
    let mut facts = vec![
        ("operation", view.id.to_string()),
        ("kind", kind(view)),
        ("cluster", format!("{} ({})", view.cluster.name, view.cluster.id)),
        ("state", state(view)),
        ("started", view.started_at.clone()),
    ];
    if let Some(ended) = &view.ended_at {
        facts.push(("ended", ended.clone()));
    }
    if let Some(progress) = &view.progress {
        facts.push(("progress", progress.clone()));
    }
    if let Some(failure) = view.failure.as_ref().filter(|_| !view.cancelled) {
        facts.push(("failure", failure.clone()));
    }
    pairs(facts, width)
}

pub fn events(all: &[EventView], _width: u16) -> String {
    if all.is_empty() {
        return "no events".to_string();
    }
    all.iter().map(event).collect::<Vec<_>>().join("\n")
}

/// Formats an event as one line, so that following and searching work.
pub fn event(one: &EventView) -> String {
    let about = one.cluster_name.as_ref().map_or_else(String::new, |name| format!("{name}: "));
    let by = one.by.as_ref().map_or_else(String::new, |by| match &by.address {
        Some(address) => format!(" by {} from {address}", by.name),
        None => format!(" by {}", by.name),
    });
    one_line(&format!("{:>6}  {}  {about}{} [{}]{by}", one.sequence, one.at, one.message, one.kind))
}
