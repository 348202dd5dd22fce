//! The last few events that an operator would want to hear of.

use crate::visit::Part;
use crate::widgets::{Card, brief_event_list, empty, more};
use maud::{Markup, html};
use pgstead_api::view::{EventView, EventsView};
use pgstead_types::{EventKind, FindingCode, WallTime};
use std::cmp::Reverse;

const EVENTS_MAX: usize = 6;
/// These are steps of a change that has an event of its own. They are shown only if there is room.
const STEPS: &[EventKind] = &[
    EventKind::LeaderChosen,
    EventKind::LeaderPromoted,
    EventKind::SyncSetChanged,
    EventKind::SyncSetGrew,
    EventKind::SyncSetShrank,
];

pub(super) fn card(events: &Part<EventsView>, now: WallTime) -> Markup {
    Card::new("What happened").aside(more("/ui/events", "All events")).body(match events {
        Ok(page) if page.events.is_empty() => empty("Nothing yet.", None),
        Ok(page) => match notable(&page.events) {
            shown if shown.is_empty() => empty("The last events are routine entries of the audit.", None),
            shown => brief_event_list(shown, now),
        },
        Err(unread) => html! { (unread) },
    })
}

/// Newest first.
fn notable(events: &[EventView]) -> Vec<&EventView> {
    let mut shown: Vec<_> = events.iter().filter(|event| !is_skipped(event, events)).collect();
    // A client in a loop can be refused without end, so refusals get one line, and only if there is room.
    let is_refusal = |event: &EventView| event.kind == EventKind::RequestRefused;
    let last_refusal = events.iter().filter(|event| is_refusal(event)).map(|event| event.sequence).max();
    shown.retain(|event| !is_refusal(event) || Some(event.sequence) == last_refusal);
    shown.sort_by_key(|event| (STEPS.contains(&event.kind), is_refusal(event), Reverse(event.sequence)));
    shown.truncate(EVENTS_MAX);
    shown.sort_by_key(|event| Reverse(event.sequence));
    shown
}

/// An action has a second event with its result. A host's absence is recorded both as a finding and as an event of the host.
fn is_skipped(event: &EventView, all: &[EventView]) -> bool {
    let is_absence = event.data.as_ref().is_some_and(|data| data.code == Some(FindingCode::NodeUnreachable));
    let has_twin =
        |kind: EventKind| is_absence && all.iter().any(|other| other.kind == kind && other.node == event.node);
    match event.kind {
        EventKind::ActionBegan | EventKind::PasswordRead | EventKind::LogRead | EventKind::QueriesRead => true,
        EventKind::FindingRaised => has_twin(EventKind::NodeUnreachable),
        EventKind::FindingCleared => has_twin(EventKind::NodeReachable),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::NodeId;
    use serde_json::json;

    #[test]
    fn refusals_take_one_line_at_most() {
        let event = |sequence: u64, others: u64| {
            let kind = if sequence < others { EventKind::ClusterCreated } else { EventKind::RequestRefused };
            let message = "POST /v1/clusters was refused: it needs the role owner";
            let event = json!({ "sequence": sequence, "at": "", "kind": kind, "message": message });
            serde_json::from_value::<EventView>(event).unwrap()
        };
        let events = |others| Vec::from_iter((0..20).map(|sequence| event(sequence, others)));
        let shown = |others| Vec::from_iter(notable(&events(others)).iter().map(|event| event.sequence));
        assert_eq!((shown(2), shown(6)), (vec![19, 1, 0], vec![5, 4, 3, 2, 1, 0]));
        let line = brief_event_list(notable(&events(0)), WallTime(0)).into_string();
        assert!(line.contains("<p>POST /v1/clusters was refused: it needs the role owner</p>"), "{line}");
    }

    #[test]
    fn each_fact_is_told_once_and_briefly() {
        let event = |(sequence, (kind, node, message)): (usize, (&str, u128, &str))| {
            let by = kind.starts_with("action").then(|| json!({ "name": "ann", "request_id": "" }));
            let (node, data) = (
                NodeId::from_u128(node),
                json!({ "code": "node_unreachable", "action": "cancel query", "result": "done" }),
            );
            let cluster_name = by.as_ref().map(|_| "app");
            let event = json!({
                "sequence": sequence, "at": "", "kind": kind, "message": message,
                "node": node, "cluster_name": cluster_name, "by": by, "data": data,
            });
            serde_json::from_value::<EventView>(event).unwrap()
        };
        let events = [
            ("node_unreachable", 1, ""),
            ("finding_raised", 1, ""),
            ("finding_raised", 2, ""),
            ("password_read", 0, ""),
            ("action_began", 0, "cancel query 7 in app (member=app-1): requested"),
            ("action_done", 0, "cancel query 7 in app (member=app-1): done"),
        ];
        let events: Vec<EventView> = events.into_iter().enumerate().map(event).collect();
        assert_eq!(Vec::from_iter(notable(&events).iter().map(|event| event.sequence)), [5, 2, 0]);
        let shown = brief_event_list(notable(&events), WallTime(0)).into_string();
        assert!(shown.contains("<p>ann cancelled a query of <a href=\"/ui/clusters/app\">app</a></p>"), "{shown}");
    }
}
