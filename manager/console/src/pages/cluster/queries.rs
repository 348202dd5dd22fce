//! Running and blocked queries, with each blocker above the queries that wait for it, and the top statements.

use super::shell::{Asked, Shell, api_path, parameter, switch};
use crate::visit::{Part, Visit};
use crate::widgets::{Card, Tone, badge, empty, gauge, more, scrolling, units};
use axum::extract::{Path, Query};
use axum::response::Response;
use maud::{Markup, html};
use pgstead_api::view::{OldestSessionsView, QueriesView, QueryView, StatementsView};
use pgstead_types::WallTime;

/// These limits keep the page small. `pgstead queries` lists more, and the form of a cancel has the whole text.
const QUERIES_SHOWN: usize = 50;
const STATEMENTS_SHOWN: usize = 20;
const TEXT_CHARS: usize = 300;
const ON_SUMMARY: usize = 5;
/// Deeper levels of the tree are indented no further.
const DEPTH_MAX: u32 = 4;

pub(super) async fn page(visit: Visit, Path(name): Path<String>, Query(asked): Query<Asked>) -> Response {
    let member = [("member", parameter(&asked, "member"))];
    let (running, top) = (api_path(&name, "/queries", &member), api_path(&name, "/statements", &member));
    let (shell, queries, statements) =
        tokio::join!(Shell::read(&visit, &name), visit.get::<QueriesView>(&running), visit.get::<StatementsView>(&top));
    let members = shell.cluster.iter().flat_map(|cluster| &cluster.members);
    let links = members.map(|member| (member.name.clone(), shell.link("queries", &[("member", &member.name)])));
    let chosen = queries.as_ref().map_or(member[0].1, |view| &view.member.name);
    let outcome = match parameter(&asked, "outcome") {
        "cancelled" => Some("The query was cancelled."),
        "ended" => Some("The session was ended."),
        _ => None,
    };
    let hint = queries
        .as_ref()
        .map(|view| format!("and {}", units::plural(view.idle.into(), "idle session")))
        .unwrap_or_default();
    let content = html! {
        @if let Some(outcome) = outcome { p.note.good role="status" { (outcome) } }
        (Card::new("Running and blocked").hint(&hint).aside(switch("Member", chosen, links)).body(list(&shell, &queries, true)))
        (top_statements(&statements, visit.now))
    };
    visit.show(shell.live(&visit, "queries", content))
}

pub(super) fn summary_card(shell: &Shell, queries: &Part<QueriesView>) -> Markup {
    let hint = queries.as_ref().map(|view| format!("on {}", view.member.name)).unwrap_or_default();
    let card = Card::new("Running and blocked").hint(&hint).id("queries");
    card.aside(more(&shell.link("queries", &[]), "All queries")).body(list(shell, queries, false))
}

/// The transactions that were open on a leader shortly before it failed.
pub(super) fn sampled_card(shell: &Shell, sample: &OldestSessionsView, now: WallTime) -> Markup {
    let at = sample.sampled_at.as_deref().and_then(units::parse).map(|at| units::clock(at, now)).unwrap_or_default();
    let hint = format!("on {} at {at}, its last sample", sample.member.name);
    let table = html! {
        table.table.queries.running.brief {
            thead { tr { th { "Session" } th { "Application" } th { "Waits for" } th.number { "Time" } th { "Query" } } }
            tbody {
                @for session in sample.sessions.iter().take(ON_SUMMARY) {
                    tr {
                        td { (session.pid) }
                        td.client { (session.application) }
                        td { (activity(&session.state, session.wait.as_deref())) }
                        td.number { (units::duration(session.transaction_age_ms)) }
                        td.text { (statement(&session.query, false)) }
                    }
                }
            }
        }
    };
    let body = if sample.sessions.is_empty() {
        empty("No transaction was open.", None)
    } else {
        scrolling("Oldest transactions", table)
    };
    Card::new("Oldest transactions")
        .hint(&hint)
        .id("sampled")
        .aside(more(&shell.link("queries", &[]), "Queries now"))
        .body(body)
}

fn list(shell: &Shell, queries: &Part<QueriesView>, is_whole: bool) -> Markup {
    let view = match queries {
        Ok(view) if view.queries.is_empty() => return empty("No query is running, and no transaction is open.", None),
        Ok(view) => view,
        Err(unread) => return html! { (unread) },
    };
    let shown = if is_whole { QUERIES_SHOWN } else { ON_SUMMARY };
    let left_out = view.queries.len().saturating_sub(shown) as u64 + u64::from(view.left_out);
    let table = html! {
        table.table.queries.running.brief[!is_whole] {
            thead {
                tr {
                    th { "Session" } th { "Application" }
                    @if is_whole { th { "Role" } }
                    th { "Waits for" } th.number { "Time" } th { "Query" }
                    @if is_whole { th { span.unseen { "Action" } } }
                }
            }
            tbody { @for query in view.queries.iter().take(shown) { (row(shell, &view.member.name, query, is_whole)) } }
        }
    };
    html! {
        (scrolling("Running and blocked queries", table))
        @if is_whole && left_out > 0 { footer { (units::count(left_out)) " more are not shown." } }
    }
}

fn row(shell: &Shell, member: &str, query: &QueryView, is_whole: bool) -> Markup {
    let pid = query.pid.to_string();
    let ends = query.cannot_cancel.is_some();
    let target = [
        ("pid", pid.as_str()),
        ("started", &query.started_at),
        ("query_started", query.query_started_at.as_deref().unwrap_or_default()),
        ("member", member),
        ("end", if ends { "true" } else { "" }),
    ];
    html! {
        tr id={ "query-" (pid) } {
            td.{ "depth-" (query.depth.min(DEPTH_MAX)) } {
                (pid)
                @if query.depth > 0 {
                    span.unseen { ", blocked by " (Vec::from_iter(query.blocked_by.iter().take(3).map(u32::to_string)).join(", ")) }
                }
                @if query.blocks > 0 { " " (badge(Tone::Warn, &format!("blocks {}", query.blocks))) }
            }
            td.client { (query.application) @if let (true, Some(client)) = (is_whole, &query.client) { small { (client) } } }
            @if is_whole { td.client { (query.role) small { "in " (query.database) } } }
            td {
                (activity(&query.state, query.wait.as_deref()))
                @if let Some(other) = query.other_blockers.first() { small { "held by " (other) } }
            }
            td.number { (query.transaction_age_ms.or(query.query_age_ms).map_or(units::UNKNOWN.to_string(), units::duration)) }
            td.text { (statement(&query.text, query.text_is_cut)) }
            @if is_whole {
                td.number {
                    a.button href=(shell.link("cancel", &target)) { @if ends { "End…" } @else { "Cancel…" } span.unseen { " session " (pid) } }
                }
            }
        }
    }
}

fn activity(state: &str, wait: Option<&str>) -> Markup {
    html! {
        @match wait {
            _ if state != "active" => span.warn.toned[state != "idle"] { (state) },
            Some(wait) => (wait),
            None => span.muted { "running" },
        }
    }
}

pub(super) fn statement(text: &str, is_cut: bool) -> Markup {
    let end = text.char_indices().nth(TEXT_CHARS).map(|(end, _)| end);
    html! { code { (&text[..end.unwrap_or(text.len())]) @if is_cut || end.is_some() { " …" } } }
}

fn top_statements(statements: &Part<StatementsView>, now: WallTime) -> Markup {
    let reset = statements.as_ref().ok().and_then(|view| view.reset_at.as_deref());
    let hint =
        reset.map_or("by execution time".to_string(), |at| format!("by execution time; reset {}", units::ago(at, now)));
    let time = |ms: f64| if ms < 1000.0 { format!("{} ms", units::number(ms)) } else { units::duration(ms as u64) };
    let body = match statements {
        Err(unread) => html! { (unread) },
        Ok(StatementsView { unavailable: Some(why), command, .. }) => empty(why, command.as_deref()),
        Ok(view) if view.statements.is_empty() => empty("No statement has run since the statistics were reset.", None),
        Ok(view) => scrolling(
            "Top statements",
            html! {
                table.table.queries {
                    thead {
                        tr {
                            th { "Share of time" }
                            @for title in ["Calls", "Mean", "Longest", "Rows", "Cached"] { th.number { (title) } }
                            th { "Role" } th { "Statement" }
                        }
                    }
                    tbody {
                        @for one in view.statements.iter().take(STATEMENTS_SHOWN) {
                            tr {
                                td.share { (gauge(Tone::Info, one.time_percent as u64, &format!("{} %", units::number(one.time_percent)))) }
                                td.number { (units::count(one.calls)) }
                                td.number { (time(one.mean_ms)) }
                                td.number { (time(one.max_ms)) }
                                td.number { (units::count(one.rows)) }
                                td.number {
                                    (one.cache_hit_percent.map_or(units::UNKNOWN.to_string(), |percent| format!("{percent:.1} %")))
                                }
                                td.client { (one.role) small { "in " (one.database) } }
                                td.text { (statement(&one.text, one.text_is_cut)) }
                            }
                        }
                    }
                }
            },
        ),
    };
    Card::new("Top statements").hint(&hint).id("statements").body(body)
}
