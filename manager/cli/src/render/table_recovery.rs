//! A table recovery, with what comes back and what does not.

use super::layout::{pairs, table};
use crate::plain::one_line;
use pgstead_api::view::{OperationStateView, RecoveredObjectView, TableRecoveryView};
use pgstead_types::Bytes;
use pgstead_types::backups::RowChange;
use std::collections::BTreeMap;

/// More objects of one kind are only counted. The JSON has them all.
const NAMES_MAX: usize = 8;
/// Of the rows that are changed. All conflicts in the report are shown.
const SAMPLES_MAX: usize = 6;

pub fn table_recovery(view: &TableRecoveryView, width: u16) -> String {
    let state = match view.operation.as_ref().map(|operation| (operation, operation.state)) {
        Some((_, OperationStateView::Running)) => "running".to_string(),
        Some((operation, _)) if operation.cancelled => "cancelled".to_string(),
        _ if !view.obstacles.is_empty() => view.obstacles.join(" "),
        Some((operation, OperationStateView::Failed)) => operation.failure.clone().unwrap_or_default(),
        _ if view.dry_run && view.differs => "it would come back, except for what is listed below".to_string(),
        _ if view.dry_run => "it would come back".to_string(),
        _ if view.differs => "it is back only in part; what still differs is listed below".to_string(),
        Some(_) if view.undo && view.rows.is_empty() && view.returns.is_empty() && view.removed.is_empty() => {
            "no row needed a change, and no object was missing".to_string()
        }
        Some(_) => "it is back".to_string(),
        None => "ended".to_string(),
    };
    let data = match view.undo {
        true => ("undo of", format!("{}, up to {}", view.wanted, view.moment)),
        false => ("data", format!("{} as it was at {}", view.wanted, view.moment)),
    };
    let mut facts = vec![data, ("result", state)];
    facts.extend(view.transaction.map(|xid| ("transaction", xid.to_string())));
    let mut by_kind = BTreeMap::<&str, Vec<&str>>::new();
    for object in &view.returns {
        by_kind.entry(&object.kind).or_default().push(&object.name);
    }
    facts.extend(
        (!by_kind.is_empty() && !view.undo).then(|| ("size", format!("{} on each member", Bytes(view.size_bytes)))),
    );
    for object in &view.removed {
        by_kind.entry("dropped again").or_default().push(&object.name);
    }
    for (kind, names) in by_kind {
        let shown = names[..names.len().min(NAMES_MAX)].join(", ");
        let more = names.len().saturating_sub(NAMES_MAX);
        facts.push((kind, if more == 0 { shown } else { format!("{shown}, and {more} more") }));
    }
    facts.extend((view.unlisted > 0).then(|| ("not listed", format!("{} more objects", view.unlisted))));
    let mut text = pairs(facts, width);
    if !view.rows.is_empty() {
        let counts = view.rows.iter().map(|it| {
            let numbers = [it.inserted, it.updated, it.deleted, it.conflicts].map(|count| count.to_string());
            Vec::from_iter([it.table.clone()].into_iter().chain(numbers))
        });
        text += &format!(
            "\n\n{}",
            table(&["table", "inserted", "updated", "deleted", "conflicts"], counts.collect(), width)
        );
    }
    let conflicts = view.samples.iter().filter(|sample| sample.change == RowChange::Conflict).count();
    for sample in view.samples.iter().take(conflicts + if view.dry_run { SAMPLES_MAX } else { 0 }) {
        let version = |row: &Option<String>| one_line(row.as_deref().unwrap_or("no row"));
        let row = format!("{} {} {}", sample.table, sample.key.as_deref().unwrap_or_default(), sample.action());
        text += &format!(
            "\n\n{}\n  before the accident: {}\n  found:               {}",
            one_line(&row),
            version(&sample.before),
            version(&sample.found)
        );
    }
    let unshown = view.rows.iter().map(|it| it.conflicts).sum::<u64>().saturating_sub(conflicts as u64);
    if unshown > 0 {
        text += &format!(
            "\n\n{unshown} more conflicts are not shown. For all old rows, recover their table with --before and --as."
        );
    }
    let has_sql = view.left_out.iter().any(|object| object.sql.is_some());
    let title = if has_sql { "These still differ. Read their SQL before you run it:" } else { "These still differ:" };
    text + &with_sql(title, &view.left_out) + &with_sql("Notes:", &view.notes)
}

fn with_sql(title: &str, objects: &[RecoveredObjectView]) -> String {
    let mut text = if objects.is_empty() { String::new() } else { format!("\n\n{title}") };
    for object in objects {
        text += &format!("\n-- {} {}", object.kind, one_line(&object.name));
        text.extend(object.sql.iter().map(|sql| format!("\n{}", sql.trim_end())));
    }
    text
}
