//! The transactions that have destroyed data, for people.

use super::layout::table;
use pgstead_api::view::{DataLossView, DataLossesView};
use pgstead_types::backups::ROWS_LEAST;

/// `DROP SCHEMA … CASCADE` can take thousands of tables. The JSON output has more of them.
const OBJECTS_SHOWN: usize = 10;

pub fn losses(view: &DataLossesView, width: u16) -> String {
    let ranges = Vec::from_iter(view.searched.iter().map(|range| format!("from {} to {}", range.from, range.until)));
    let searched = match (ranges.is_empty(), view.more) {
        (true, _) => "no WAL was searched; `pgstead backup list` shows the restorable times".to_string(),
        (false, true) => "older losses may match too; list them with --until or a higher --limit".to_string(),
        (false, false) => format!("searched {}", ranges.join(", and ")),
    };
    if view.losses.is_empty() {
        return format!(
            "no losses found; {searched}\nNames are case-sensitive. Dropped columns and changes of fewer than {ROWS_LEAST} \
             rows are not listed; recover those with --at"
        );
    }
    let head = ["loss", "committed", "xid", "kind", "database", "object", "rows"];
    format!("{}\n\n{searched}", table(&head, view.losses.iter().flat_map(rows).collect(), width))
}

/// Only the first row of a loss names its transaction.
fn rows(loss: &DataLossView) -> Vec<Vec<String>> {
    let second = loss.at.split_once('.').map_or_else(|| loss.at.clone(), |(second, _)| format!("{second}Z"));
    let mut transaction = [loss.id.to_string(), second, loss.transaction.to_string()];
    let mut row = |object: [String; 4]| Vec::from_iter(std::mem::take(&mut transaction).into_iter().chain(object));
    let shown = loss.objects.iter().take(OBJECTS_SHOWN);
    let mut rows = Vec::from_iter(
        shown.map(|it| row([it.kind.to_string(), it.database.clone(), it.description(), it.rows_text()])),
    );
    let more = loss.objects.len().saturating_sub(OBJECTS_SHOWN) as u64 + loss.objects_left_out;
    if more > 0 {
        rows.push(row([String::new(), String::new(), format!("and {more} more"), String::new()]));
    }
    rows
}
