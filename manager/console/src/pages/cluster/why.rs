//! Why a cluster is or was slow: the causes with their remedies, and then the evidence.

use super::charts::{INPUT, format_of};
use super::queries::statement;
use super::shell::{Asked, Shell, api_path, parameter, switch};
use crate::visit::{Part, Visit};
use crate::widgets::{Card, Chart, Tone, badge, empty, gauge, prose, scrolling, units};
use axum::extract::{Path, Query};
use axum::response::Response;
use maud::{Markup, html};
use pgstead_api::view::{CauseView, ChangeKind, DiagnosisView};
use pgstead_types::WallTime;

/// The label and the `since` of each range.
const RANGES: [(&str, &str); 4] = [("15 min", "15m"), ("1 h", "1h"), ("6 h", "6h"), ("24 h", "24h")];

pub(super) async fn page(visit: Visit, Path(name): Path<String>, Query(asked): Query<Asked>) -> Response {
    let [member, since, from, until] = ["member", "since", "from", "until"].map(|name| parameter(&asked, name));
    let is_zoomed = !from.is_empty() || !until.is_empty();
    let (range, since) =
        if is_zoomed { ("", "") } else { RANGES.into_iter().find(|range| range.1 == since).unwrap_or(RANGES[0]) };
    // The inputs have no offset, and their labels say UTC.
    let [start, end] =
        [from, until].map(|at| units::parse(&format!("{at}Z")).map_or(at.to_string(), |at| at.to_string()));
    let start = if is_zoomed { start.as_str() } else { since };
    let path = api_path(&name, "/why", &[("since", start), ("until", &end), ("member", member)]);
    let read = async { if is_zoomed { visit.get_patiently(&path).await } else { visit.get_slowly(&path).await } };
    let (shell, view): (Shell, Part<DiagnosisView>) = tokio::join!(Shell::read(&visit, &name), read);
    let of_member =
        |member| shell.link("why", &[("since", since), ("member", member), ("from", from), ("until", until)]);
    let members =
        shell.cluster.iter().flat_map(|cluster| &cluster.members).map(|it| (it.name.clone(), of_member(&it.name)));
    let members = std::iter::once(("Leader".to_string(), of_member(""))).chain(members);
    let ranges =
        RANGES.map(|(label, since)| (label.to_string(), shell.link("why", &[("since", since), ("member", member)])));
    let choices = html! {
        div.buttons {
            (switch("Member", if member.is_empty() { "Leader" } else { member }, members))
            (switch("Range", range, ranges))
        }
    };
    let zoom = shell.link("why", &[("member", member)]);
    let course = html! {
        form.filters.pad action=(shell.link("why", &[])) {
            input type="hidden" name="member" value=(member);
            @for (label, name, value) in [("From, in UTC", "from", from), ("Until", "until", until)] {
                label.field { (label) input id=(name) type="datetime-local" step="1" name=(name) value=(value); }
            }
            button { "Show" }
            small.drag-hint { "Drag across a chart to ask about that time." }
        }
        @if let Ok(view) = &view { (charts(view, &zoom)) }
    };
    let content = html! {
        @match &view {
            Ok(view) => (answer(&shell, view, member, visit.now)),
            Err(unread) => (Card::new("Why slow").body(html! { (unread) })),
        }
        (Card::new("Course").hint("in UTC; a dotted line is a change").id("course").aside(choices).body(course))
        @if let Ok(view) = &view {
            (statements(view))
            (waits(view))
            (changes(view, visit.now))
            (figures(view))
        }
    };
    visit.show(if is_zoomed { shell.still(&visit, "why", content) } else { shell.live(&visit, "why", content) })
}

fn answer(shell: &Shell, view: &DiagnosisView, member: &str, now: WallTime) -> Markup {
    let when = |cause: &CauseView| {
        let time = |text: &str| units::parse(text).unwrap_or(now);
        let (from, until) = (time(&cause.from), cause.until.as_deref().map(time));
        let [start, end] = [from, until.unwrap_or(now)].map(|at| units::formatted(at, INPUT));
        let text = match until {
            Some(until) => format!("From {} to {} UTC.", units::clock(from, now), units::clock(until, now)),
            None => format!("Since {} UTC, and it goes on.", units::clock(from, now)),
        };
        html! { a href=(shell.link("why", &[("member", member), ("from", &start), ("until", &end)])) { (text) } }
    };
    let goes_on = view.causes.first().is_some_and(|cause| cause.until.is_none() && cause.code != "busy");
    html! {
        section.card.situation.diagnosis.warn[goes_on] #answer {
            div.verdict {
                div role="status" {
                    h2 { (prose(&view.answer)) }
                    @if let Some(cause) = view.causes.first() { p { (when(cause)) " " (prose(&cause.remedy)) } }
                }
            }
            @for cause in view.causes.iter().skip(1) {
                div.also { p { b { "Also: " } (prose(&cause.sentence)) } p { (when(cause)) " " (prose(&cause.remedy)) } }
            }
            @for note in &view.notes { footer { (prose(note)) } }
            @if !view.incomplete_nodes.is_empty() {
                footer { "No answer from " (view.incomplete_nodes.join(", ")) ". Samples may be missing." }
            }
        }
    }
}

fn charts(view: &DiagnosisView, zoom: &str) -> Markup {
    let [from, until] = [&view.from, &view.until].map(|at| units::parse(at).unwrap_or(WallTime(0)));
    let marks = Vec::from_iter(view.changes.iter().filter_map(|change| units::parse(&change.at)));
    html! {
        div.charts.thirds data-zoom=(zoom) data-from-ms=(from.0) data-to-ms=(until.0) {
            @for series in &view.series {
                @let (title, values, format) = (&series.title, &series.values, format_of(&series.unit));
                (Chart { title, values, from, until, format, tone: Tone::Plain, marks: &marks, link: None })
            }
        }
    }
}

fn shown(unit: &str, value: Option<f64>) -> String {
    value.map_or_else(|| units::UNKNOWN.to_string(), format_of(unit))
}

fn share(percent: f64) -> Markup {
    html! { td.share { (gauge(Tone::Info, percent as u64, &format!("{percent:.0} %"))) } }
}

fn statements(view: &DiagnosisView) -> Markup {
    let table = html! {
        table.table.queries.labelled {
            thead {
                tr {
                    th { "Share of time" }
                    @for title in ["Calls", "Mean", "Usual", "Yesterday", "Pages"] { th.number { (title) } }
                    th { "Statement" }
                }
            }
            tbody {
                @for one in &view.statements {
                    tr {
                        (share(one.percent))
                        td.number data-label="Calls" { (shown("per_second", Some(one.calls_per_second))) }
                        @for (label, ms) in [("Mean", one.mean_ms), ("Usual", one.usual_mean_ms), ("Yesterday", one.yesterday_mean_ms)] {
                            td.number data-label=(label) { (shown("milliseconds", ms)) }
                        }
                        td.number data-label="Pages" { (shown("count", one.blocks_per_call)) }
                        td.text {
                            (statement(&one.text, false))
                            small { "in " (one.database) @if let Some(wait) = &one.main_wait { ", mostly " (wait) } }
                        }
                    }
                }
            }
        }
    };
    let body = if view.statements.is_empty() {
        empty("No statement ran in this time.", None)
    } else {
        scrolling("Statements", table)
    };
    Card::new("Statements").hint("by the sessions' time; pages are for each call").id("statements").body(body)
}

fn waits(view: &DiagnosisView) -> Markup {
    let table = html! {
        table.table.queries.labelled {
            thead { tr { th { "Share of time" } th.number { "Sessions" } th { "The sessions wait for" } } }
            tbody {
                @for wait in &view.waits {
                    tr {
                        (share(wait.percent))
                        td.number data-label="Sessions" { (shown("count", Some(wait.sessions))) }
                        td.text { (wait.meaning) small { (wait.event) } }
                    }
                }
            }
        }
    };
    let body = if view.waits.is_empty() {
        empty("No sample has seen an active session.", None)
    } else {
        scrolling("Waits", table)
    };
    Card::new("Waits").hint("of the active sessions").id("waits").body(body)
}

fn changes(view: &DiagnosisView, now: WallTime) -> Markup {
    let kind = |kind| match kind {
        ChangeKind::Schema => "Schema",
        ChangeKind::Settings => "Settings",
        ChangeKind::Leader => "Leader",
    };
    let table = html! {
        table.table.queries.labelled {
            thead { tr { th { "Time" } th { "Kind" } th { "Change" } } }
            tbody {
                @for change in &view.changes {
                    tr { td { (units::time(&change.at, now)) } td { (kind(change.kind)) } td.text { (prose(&change.text)) } }
                }
            }
        }
    };
    let body = match view.changes.is_empty() {
        true => empty("The schema, the settings and the leader stayed as they were.", None),
        false => scrolling("Changes", table),
    };
    Card::new("Changes").id("changes").body(body)
}

fn figures(view: &DiagnosisView) -> Markup {
    let table = html! {
        table.table.compared {
            thead { tr { th { "Figure" } th.number { "This time" } th.number { "Yesterday" } } }
            tbody {
                @for one in &view.figures {
                    tr {
                        td { (one.title) @if one.differs { " " (badge(Tone::Warn, "Differs")) } }
                        @for value in [one.value, one.yesterday] { td.number { (shown(&one.unit, value)) } }
                    }
                }
            }
        }
    };
    Card::new("Beside yesterday")
        .hint("the same range, 24 hours earlier")
        .id("yesterday")
        .body(scrolling("Beside yesterday", table))
}
