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
            "no losses found; {searched}\nNames are case-sensitive. Small changes are listed only with --min-rows; for fewer than \
             {ROWS_LEAST} rows, give --table and --since too"
        );
    }
    let head = ["loss", "committed", "xid", "kind", "database", "object", "rows"];
    let rows = view.runs().iter().flat_map(|run| rows(run)).collect();
    format!(
        "{}\n\n{searched}\n`pgstead cluster recover CLUSTER --undo LOSS --dry-run` shows what an undo would do",
        table(&head, rows, width)
    )
}

/// Only the first row has an id. For a run, it is the id of its first loss.
fn rows(losses: &[&DataLossView]) -> Vec<Vec<String>> {
    let (lost, (id, at)) = (DataLossView::worst_first(losses), losses[0].start());
    let mut start =
        [id.to_string(), at.split_once('.').map_or_else(|| at.to_string(), |(second, _)| format!("{second}Z"))];
    let mut row = |rest: [String; 5]| Vec::from_iter(std::mem::take(&mut start).into_iter().chain(rest));
    let database = lost.first().map(|(_, object)| object.database.clone()).unwrap_or_default();
    let run = losses[0].run.iter().map(|run| format!("{} transactions", run.transactions));
    let mut rows =
        Vec::from_iter(run.map(|count| row(["-".into(), "run".into(), database.clone(), count, "-".into()])));
    let (shown, others) = lost.split_at(lost.len().min(OBJECTS_SHOWN));
    for (loss, it) in shown {
        rows.push(row([
            loss.transaction.to_string(),
            it.kind.to_string(),
            it.database.clone(),
            it.description(),
            it.rows_text(),
        ]));
    }
    // Each kind is named, so that a truncation does not hide behind many drops.
    for kind in others.chunk_by(|(_, one), (_, next)| one.kind == next.kind) {
        let (loss, it) = kind[0];
        rows.push(row(match kind.len() {
            1 => [
                loss.transaction.to_string(),
                it.kind.to_string(),
                it.database.clone(),
                it.description(),
                it.rows_text(),
            ],
            count => [String::new(), it.kind.to_string(), String::new(), format!("{count} more"), String::new()],
        }));
    }
    let more: u64 = losses.iter().map(|loss| loss.objects_left_out).sum();
    rows.extend(
        (more > 0)
            .then(|| row([String::new(), String::new(), String::new(), format!("and {more} more"), String::new()])),
    );
    rows
}
