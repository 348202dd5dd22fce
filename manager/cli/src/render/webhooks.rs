//! The list of webhooks, with the faults of those that do not deliver.

use super::layout::{or_dash, table};
use crate::plain::one_line;
use pgstead_api::view::WebhookView;

pub fn webhooks(all: &[WebhookView], width: u16) -> String {
    if all.is_empty() {
        return "no webhooks; `pgstead webhook add` sends events to a URL".to_string();
    }
    let row = |one: &WebhookView| {
        let to = if one.private { format!("{} (private)", one.origin) } else { one.origin.clone() };
        let kinds = if one.kinds.is_empty() { "all".to_string() } else { one.kinds.join(", ") };
        let events = one.cluster.as_ref().map_or_else(|| kinds.clone(), |cluster| format!("{kinds} of {cluster}"));
        let (state, delivered) = (one.state.clone(), or_dash(one.delivered_at.clone()));
        vec![one.name.clone(), to, events, state, one.behind.to_string(), delivered, one.made_by.clone()]
    };
    let head = ["webhook", "sends to", "events", "state", "behind", "last delivery", "made by"];
    let mut lines = vec![table(&head, all.iter().map(row).collect(), width)];
    for one in all {
        if let (Some(since), Some(why)) = (&one.failing_since, &one.error) {
            lines.push(one_line(&format!("{}: failing since {since}: {why}", one.name)));
        }
        if one.skipped > 0 {
            lines.push(format!("{}: messages that were refused and skipped: {}", one.name, one.skipped));
        }
    }
    lines.join("\n")
}
