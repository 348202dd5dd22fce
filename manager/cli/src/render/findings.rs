//! Findings with their remedies.

use super::layout::{by_severity, finding_line};
use pgstead_api::view::{FindingView, FindingsView};

pub fn findings_with_remedies(view: &FindingsView, width: u16) -> String {
    if view.items.is_empty() {
        return if view.observed { "no findings" } else { "no findings are known" }.to_string();
    }
    let lines = |one: &FindingView| {
        let since = one.since.as_ref().map_or_else(String::new, |since| format!(", since {since}"));
        let mut lines = vec![format!("{} [{}]{since}", one.title, one.code), one.message.clone()];
        lines.extend(one.remedy.as_ref().map(|remedy| remedy.text.clone()));
        lines.extend(command(one));
        lines.push(String::new());
        lines
    };
    let listed = by_severity(&view.items, lines, width);
    match (view.matching as usize).saturating_sub(view.items.len()) {
        0 => listed,
        more => format!("{listed}\n{more} more findings are not shown; narrow the list with an option"),
    }
}

/// Each finding's message, and below it the command of its remedy.
pub(super) fn findings_with_commands(all: &[FindingView], width: u16) -> String {
    by_severity(all, |one| std::iter::once(finding_line(one)).chain(command(one)).collect(), width)
}

fn command(finding: &FindingView) -> Option<String> {
    Some(format!("$ {}", finding.remedy.as_ref()?.command.as_ref()?))
}
