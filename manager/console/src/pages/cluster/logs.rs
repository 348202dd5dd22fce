//! The members' server logs: the last lines on the summary, and one member's log on its tab.

use super::shell::{Asked, Shell, api_path, parameter, switch};
use crate::visit::{Part, Visit};
use crate::widgets::{Card, Tone, empty, more, units};
use axum::extract::{Path, Query};
use axum::response::Response;
use maud::{Markup, html};
use pgstead_api::view::{ServerLogLineView, ServerLogView};
use pgstead_types::WallTime;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The most HTML for the lines of one page. A client can make each line 4000 bytes long.
const PAGE_BYTES_MAX: usize = 80_000;
const LINES_ON_SUMMARY: usize = 8;
const SUMMARY_CHARS: usize = 200;

pub(super) async fn page(visit: Visit, Path(name): Path<String>, Query(asked): Query<Asked>) -> Response {
    let [member, since, after, text, severity] =
        ["member", "since", "after", "contains", "severity"].map(|name| parameter(&asked, name));
    let search = [("contains", text), ("severity", severity)];
    let is_search = !text.is_empty() || !severity.is_empty();
    let is_tail = since.is_empty() && after.is_empty() && !is_search;
    let day_ago = units::formatted(WallTime(visit.now.0.saturating_sub_unsigned(units::DAY_MS)), "%Y-%m-%dT%H:%M:%S");
    let since = if is_search && since.is_empty() && after.is_empty() { day_ago.as_str() } else { since };
    // The input has no offset, and its label says UTC.
    let from = units::parse(&format!("{since}Z")).map_or(since.to_string(), |at| at.to_string());
    let tail = if is_tail { "200" } else { "" };
    let query = [("member", member), ("since", from.as_str()), ("after", after), ("tail", tail), search[0], search[1]];
    let path = api_path(&name, "/logs", &query);
    let read = async { if is_search { visit.get_patiently(&path).await } else { visit.get(&path).await } };
    let (shell, log): (Shell, Part<ServerLogView>) = tokio::join!(Shell::read(&visit, &name), read);
    let chosen = log.as_ref().map_or(member, |log| &log.member.name);
    let mut members =
        Vec::from_iter(shell.cluster.iter().flat_map(|cluster| &cluster.members).map(|member| &member.name));
    members.extend(log.iter().flat_map(|log| &log.members).map(|past| &past.member.name));
    members.sort();
    members.dedup();
    let links = members.into_iter().map(|name| {
        (name.clone(), shell.link("logs", &[("member", name.as_str()), ("since", since), search[0], search[1]]))
    });
    let hint = log.as_ref().map(|log| format!("from {}", log.node)).unwrap_or_default();
    let content = Card::new("Server log").hint(&hint).aside(switch("Member", chosen, links)).body(html! {
        form.filters.pad action=(shell.link("logs", &[])) {
            input type="hidden" name="member" value=(chosen);
            label.field { "Text" input #contains type="search" name="contains" value=(text) autocomplete="off"; }
            label.field {
                "Severity"
                select #severity name="severity" {
                    @for (value, label) in [("", "all"), ("warning", "warnings and errors"), ("error", "errors")] {
                        option value=(value) selected[value == severity] { (label) }
                    }
                }
            }
            label.field {
                "From, in UTC" input #since type="datetime-local" step=(if since.contains('.') { "any" } else { "1" }) name="since" value=(since);
            }
            button { "Show" }
            @if !is_tail { a.button href=(shell.link("logs", &[("member", chosen)])) { "Follow the end" } }
        }
        @match &log { Ok(log) => (lines(&shell, log, is_tail, search)), Err(unread) => (unread) }
    });
    visit.show(if is_tail { shell.live(&visit, "logs", content) } else { shell.still(&visit, "logs", content) })
}

fn lines(shell: &Shell, log: &ServerLogView, is_tail: bool, search: [(&str, &str); 2]) -> Markup {
    let is_search = search.iter().any(|(_, value)| !value.is_empty());
    let mut rendered = render(&log.lines);
    let mut bytes = 0;
    let fits = |line: &&Markup| {
        bytes += line.0.len();
        bytes <= PAGE_BYTES_MAX
    };
    let count =
        if is_tail { rendered.iter().rev().take_while(fits).count() } else { rendered.iter().take_while(fits).count() };
    let first = if is_tail { rendered.len() - count } else { 0 };
    let later = match log.lines.get(first + count).and_then(|line| units::parse(line.at.as_deref()?)) {
        Some(at) => Some(("since", units::formatted(at, "%Y-%m-%dT%H:%M:%S%.3f"))),
        None => (log.more && !is_tail).then(|| ("after", log.next_after.to_string())),
    };
    html! {
        @if log.copy {
            p.note.warn {
                "The host of " (log.member.name) " did not answer. This is the copy on " (log.node)
                ". It covers only the member's time as the leader, and may lack the last 10 s."
            }
        }
        @if let Some(kept) = shell.cluster.iter().map(|cluster| &cluster.spec.log).find(|kept| kept.format.is_some()) {
            p.note {
                "Each node also keeps this log for auditors:"
                @for (key, value) in kept.in_words() { " " code { (key) " = " (value) } }
            }
        }
        @if log.lines.is_empty() && is_search {
            (empty(if log.more { "No entry matches so far. The log goes on." } else { "No entry matches from this time on." }, None))
        } @else if log.lines.is_empty() { (empty("The log has no lines for this time.", None)) } @else {
            div.log.whole #lines tabindex="0" role="group" aria-label="Lines of the log" data-follow[is_tail] {
                @for line in rendered.drain(first..first + count) { (line) }
            }
        }
        @if let Some((name, value)) = later {
            footer { (more(&shell.link("logs", &[("member", log.member.name.as_str()), (name, value.as_str()), search[0], search[1]]), "Later lines")) }
        }
    }
}

/// Each line gets an id from its text. The script then moves lines up as the log grows, and a selection stays on its line.
fn render(lines: &[ServerLogLineView]) -> Vec<Markup> {
    let mut seen: BTreeMap<u32, u32> = BTreeMap::new();
    let render_line = |line: &ServerLogLineView| {
        let mut hasher = DefaultHasher::new();
        line.text.hash(&mut hasher);
        let hash = hasher.finish() as u32;
        let repeats = seen.entry(hash).and_modify(|count| *count += 1).or_default();
        let (prefix, severity, message) = split(line);
        html! {
            div.after-gap[line.gap_before] id=(format!("l{hash:x}-{repeats}")) {
                @if line.gap_before { em { "Lines are missing here." } }
                span.muted { (prefix) } (marked(severity)) (message)
            }
        }
    };
    lines.iter().map(render_line).collect()
}

/// The prefix, the severity with its colon, and the rest.
fn split(line: &ServerLogLineView) -> (&str, &str, &str) {
    let found = line.severity.as_ref().and_then(|word| Some((line.text.find(&format!("{word}:"))?, word.len() + 1)));
    let (start, length) = found.unwrap_or((0, 0));
    (&line.text[..start], &line.text[start..start + length], &line.text[start + length..])
}

fn marked(severity: &str) -> Markup {
    let tone = match severity {
        "ERROR:" | "FATAL:" | "PANIC:" => Tone::Bad,
        "WARNING:" => Tone::Warn,
        _ => return html! { (severity) },
    };
    html! { b.toned.(tone.class()) { (severity) } }
}

/// Reads the last lines of the leader, and of the member that it has replaced.
pub(super) async fn read_last(visit: &Visit, name: &str, former: Option<&str>) -> Vec<Part<ServerLogView>> {
    let members = Vec::from_iter(former.into_iter().chain([""]));
    let tail = (LINES_ON_SUMMARY / members.len()).to_string();
    let paths = Vec::from_iter(
        members.into_iter().map(|member| api_path(name, "/logs", &[("member", member), ("tail", &tail)])),
    );
    let mut reads = Vec::new();
    for path in &paths {
        reads.push(visit.get::<ServerLogView>(path));
    }
    futures::future::join_all(reads).await
}

pub(super) fn summary_card(shell: &Shell, logs: &[Part<ServerLogView>]) -> Markup {
    let mut read = Vec::from_iter(logs.iter().flatten());
    read.dedup_by_key(|log| log.member.id);
    let hint = Vec::from_iter(
        read.iter().map(|log| format!("{}{}", log.member.name, if log.copy { " (a copy)" } else { "" })),
    );
    let mut lines = Vec::from_iter(read.iter().flat_map(|log| log.lines.iter().map(|line| (&log.member.name, line))));
    lines.sort_by_key(|(_, line)| line.at.as_deref().and_then(units::parse));
    let body = html! {
        @if !lines.is_empty() {
            div.log {
                @for (member, line) in &lines {
                    @let (_, severity, message) = split(line);
                    @let at = line.at.as_deref().and_then(units::parse).map(|at| units::formatted(at, "%H:%M:%S "));
                    div {
                        span.muted { (at.unwrap_or_default()) (member) " " }
                        @if !matches!(severity, "" | "LOG:") { (marked(severity)) " " }
                        (message.trim_start().chars().take(SUMMARY_CHARS).collect::<String>())
                    }
                }
            }
        } @else if !read.is_empty() { (empty("The log has no lines yet.", None)) }
        @if let Some(unread) = logs.iter().find_map(|log| log.as_ref().err()) { (unread) }
    };
    Card::new("Server log").hint(&hint.join(", ")).id("log").aside(more(&shell.link("logs", &[]), "Logs")).body(body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn a_line_keeps_its_text_and_equal_lines_get_different_ids(text in "(ERROR:|<b>|é|.){0,12}", word in "ERROR|é|") {
            let line = ServerLogLineView { at: None, severity: Some(word), text, gap_before: false };
            let (prefix, severity, message) = split(&line);
            prop_assert_eq!(&[prefix, severity, message].concat(), &line.text);
            let both = render(&[line.clone(), line]);
            prop_assert!(both[0].0 != both[1].0 && !both[0].0.contains("<b>"));
        }
    }
}
