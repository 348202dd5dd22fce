//! What a removal of backups deletes, and what stays restorable.

use super::layout::pairs;
use pgstead_api::view::RemovalView;
use pgstead_types::Bytes;

/// `verb` labels the backups that are removed, such as `deleted`.
pub fn removals(all: &[RemovalView], verb: &'static str, width: u16) -> String {
    let one = |view: &RemovalView| {
        let mut facts = vec![("repository", view.repository.clone())];
        facts.extend(
            view.backups.iter().map(|backup| (verb, format!("backup {} of {}", backup.id, backup.finished_at))),
        );
        facts.push((verb, format!("{} in all, with WAL", Bytes(view.freed_bytes))));
        let ranges = view.restorable.iter().map(|range| format!("from {} to {}", range.from, range.until));
        let nothing = view.restorable.is_empty().then(|| "nothing".to_string());
        facts.extend(ranges.chain(nothing).map(|text| ("still restorable", text)));
        let warning = "no other backup is certain to restore the newest state";
        facts.extend(view.takes_last.then(|| ("warning", warning.to_string())));
        pairs(facts, width)
    };
    all.iter().map(one).collect::<Vec<_>>().join("\n\n")
}
