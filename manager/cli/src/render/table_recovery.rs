//! A table recovery, with what comes back and what does not.

use super::layout::pairs;
use crate::plain::one_line;
use pgstead_api::view::{OperationStateView, TableRecoveryView};
use pgstead_types::Bytes;
use std::collections::BTreeMap;

/// More objects of one kind are only counted. The JSON has them all.
const NAMES_MAX: usize = 8;

pub fn table_recovery(view: &TableRecoveryView, width: u16) -> String {
    let state = match view.operation.as_ref().map(|operation| (operation, operation.state)) {
        Some((_, OperationStateView::Running)) => "running".to_string(),
        Some((operation, _)) if operation.cancelled => "cancelled".to_string(),
        _ if !view.obstacles.is_empty() => view.obstacles.join(" "),
        Some((operation, OperationStateView::Failed)) => operation.failure.clone().unwrap_or_default(),
        _ if view.dry_run => "it would come back".to_string(),
        Some(_) => "it is back".to_string(),
        None => "ended".to_string(),
    };
    let mut facts = vec![("data", format!("{} as it was at {}", view.wanted, view.moment)), ("result", state)];
    let mut by_kind = BTreeMap::<&str, Vec<&str>>::new();
    for object in &view.returns {
        by_kind.entry(&object.kind).or_default().push(&object.name);
    }
    facts.extend((!by_kind.is_empty()).then(|| ("size", format!("{} on each member", Bytes(view.size_bytes)))));
    for (kind, names) in by_kind {
        let shown = names[..names.len().min(NAMES_MAX)].join(", ");
        let more = names.len().saturating_sub(NAMES_MAX);
        facts.push((kind, if more == 0 { shown } else { format!("{shown}, and {more} more") }));
    }
    facts.extend((view.unlisted > 0).then(|| ("not listed", format!("{} more objects", view.unlisted))));
    let mut text = pairs(facts, width);
    if !view.left_out.is_empty() {
        text += "\n\nThese do not come back. Read their SQL before you run it:";
    }
    for object in &view.left_out {
        text += &format!("\n-- {} {}", object.kind, one_line(&object.name));
        text.extend(object.sql.iter().map(|sql| format!("\n{}", sql.trim_end())));
    }
    text
}
