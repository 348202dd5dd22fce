//! The running queries as trees of blockers, and the top statements.

use super::layout::{age, or_dash, pairs, table};
use pgstead_api::view::{CancelCheckView, QueriesView, QueryView, StatementView, StatementsView};

/// The JSON output has the whole text.
const TEXT_CHARS_MAX: usize = 200;
/// Deeper levels of a tree would leave no room for the other columns.
const INDENT_MAX: usize = 5;

fn statement(text: &str, is_cut: bool) -> String {
    let line = Vec::from_iter(text.split_whitespace()).join(" ");
    let shown: String = line.chars().take(TEXT_CHARS_MAX).collect();
    if is_cut || shown.len() < line.len() { format!("{shown} ...") } else { shown }
}

fn waits_for(query: &QueryView) -> String {
    let Some(wait) = query.wait.as_ref().filter(|_| query.state == "active") else { return "-".to_string() };
    let pids = query.blocked_by.iter().filter(|pid| **pid != 0).map(u32::to_string);
    match (Vec::from_iter(pids).join(", "), query.other_blockers.join(", ")) {
        (pids, others) if pids.is_empty() && others.is_empty() => wait.clone(),
        (pids, others) if others.is_empty() => format!("{wait} of {pids}"),
        (pids, others) => format!("{wait} of {pids} ({others})"),
    }
}

pub fn queries(view: &QueriesView, width: u16) -> String {
    let row = |query: &QueryView| {
        vec![
            format!("{}{}", "> ".repeat(INDENT_MAX.min(query.depth as usize)), query.pid),
            format!("{}@{}", query.role, query.database),
            query.state.clone(),
            or_dash(query.transaction_age_ms.or(query.state_age_ms).map(age)),
            waits_for(query),
            statement(&query.text, query.text_is_cut),
        ]
    };
    let more = if view.left_out > 0 {
        format!(", {} more beyond the limit of the list", view.left_out)
    } else {
        String::new()
    };
    let summary = format!("{}: {} busy or blocking{more}, {} idle", view.member.name, view.queries.len(), view.idle);
    if view.queries.is_empty() {
        return summary;
    }
    let head = ["pid", "login", "state", "age", "waits for", "query"];
    format!("{}\n\n{summary}", table(&head, view.queries.iter().map(row).collect(), width))
}

pub fn cancel_check(view: &CancelCheckView, width: u16) -> String {
    let query = &view.query;
    let mut rows = vec![
        ("backend", format!("{} on {}, started {}", query.pid, view.member.name, query.started_at)),
        ("login", format!("{}@{} from {}", query.role, query.database, or_dash(query.client.clone()))),
        ("state", format!("{} for {}", query.state, or_dash(query.state_age_ms.map(age)))),
        ("query", statement(&query.text, query.text_is_cut)),
        ("blocks", query.blocks.to_string()),
    ];
    rows.extend(view.refused.is_none().then(|| ("effect", view.effect.clone())));
    pairs(rows, width)
}

pub fn statements(view: &StatementsView, width: u16) -> String {
    if let Some(why) = &view.unavailable {
        return format!("{why}{}", view.command.as_ref().map(|command| format!("\n  {command}")).unwrap_or_default());
    }
    let row = |one: &StatementView| {
        vec![
            format!("{:.1} %", one.time_percent),
            age(one.total_ms as u64),
            one.calls.to_string(),
            format!("{:.2} ms", one.mean_ms),
            format!("{}@{}", one.role, one.database),
            statement(&one.text, one.text_is_cut),
        ]
    };
    let since = view.reset_at.as_ref().map(|at| format!(" since {at}")).unwrap_or_default();
    if view.statements.is_empty() {
        return format!("{} has run no statement of a client{since}", view.member.name);
    }
    let head = ["share", "total", "calls", "mean", "login", "statement"];
    format!("{}\n\n{}{since}", table(&head, view.statements.iter().map(row).collect(), width), view.member.name)
}
