//! One page that needs no script and no network.

use super::record::{Outcome, Report, Verdict};
use super::text::{COLUMNS, HEAD, about, or_dash, tally};
use super::timeline::timeline;
use crate::measure::Measure;
use maud::{DOCTYPE, Markup, PreEscaped, html};

pub fn page(report: &Report) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'";
                title { "Failover drills: " (tally(report)) }
                style { (PreEscaped(include_str!("report.css"))) }
            }
            body {
                header {
                    h1 { "Failover drills " (badge(report.outcome())) }
                    p.quiet { (tally(report)) " · " (about(report).replace(&report.started_at, &readable_time(&report.started_at))) }
                }
                main {
                    @if report.drills.len() > 1 { section { (overview(report)) } }
                    @for (number, verdict) in report.drills.iter().enumerate() {
                        section id={ "drill-" (number) } { (drill(verdict)) }
                    }
                }
            }
        }
    };
    // maud escapes markup, but not control characters. They would reach the terminal of whoever prints the file.
    page.into_string().replace(|letter: char| letter.is_control() && !matches!(letter, '\n' | '\t'), "\u{fffd}")
}

fn badge(outcome: Outcome) -> Markup {
    html! { span class={ "badge " (outcome) } { (outcome) } }
}

/// Marked if it misses its limit.
fn figure(verdict: &Verdict, measure: Measure) -> Markup {
    let is_missed = verdict.missed().any(|one| one.measure == measure && one.measured.is_some());
    html! { span.missed[is_missed] { (or_dash(verdict.measured(measure))) } }
}

/// Why a drill did not pass, in the words of its table.
fn banner(verdict: &Verdict) -> String {
    let missed = verdict.missed().filter(|one| one.measured.is_some() || verdict.why.is_none());
    let missed = missed
        .map(|one| format!("{}: {} (at most {})", one.measure.title(), or_dash(one.measured), or_dash(one.limit)));
    verdict.why.iter().cloned().chain(missed).collect::<Vec<_>>().join("; ")
}

/// `2026-12-25T09:55:25.519Z` becomes `2026-12-25 09:55 UTC`.
fn readable_time(text: &str) -> String {
    let minute = text.get(..16).filter(|_| text.ends_with('Z'));
    minute.map_or_else(|| text.to_string(), |minute| format!("{} UTC", minute.replace('T', " ")))
}

fn overview(report: &Report) -> Markup {
    html! {
        table.overview {
            tr { @for name in HEAD { th { (name) } } }
            @for (number, verdict) in report.drills.iter().enumerate() {
                tr {
                    td { a href={ "#drill-" (number) } { (verdict.name) } }
                    td { (badge(verdict.outcome)) }
                    @for measure in COLUMNS { td { (figure(verdict, measure)) } }
                }
            }
        }
    }
}

fn drill(verdict: &Verdict) -> Markup {
    html! {
        h2 { (verdict.name) " " (badge(verdict.outcome)) }
        p { (verdict.description) }
        @if verdict.outcome != Outcome::Passed { p class={ "reason " (verdict.outcome) } { (banner(verdict)) } }
        @if !verdict.expectations.is_empty() {
            p.headline {
                "Write gap " b { (figure(verdict, Measure::WriteGap)) }
                ", rows lost " b { (figure(verdict, Measure::RowsLost)) }
            }
            p.quiet { (verdict.setting) " " (verdict.rows_acknowledged) " rows were acknowledged." }
            (expectations(verdict))
            (timeline(&verdict.timeline))
        }
        @if let Some(command) = &verdict.command {
            p { "Your command: " code { (command.text) } }
            @if let Some(output) = command.first_failure_output.as_ref().filter(|output| !output.is_empty()) {
                details open { summary { "End of the output of its first failed run" } pre { (output) } }
            }
        }
        (list("Examples of lost rows and anomalies", verdict.damage.iter().cloned()))
        (list("Errors that clients saw", verdict.errors.iter().map(|(error, count)| format!("{count} × {error}"))))
        (list("Findings of the cluster", verdict.findings.iter().map(|(code, text)| format!("{code}: {text}"))))
    }
}

fn expectations(verdict: &Verdict) -> Markup {
    html! {
        table {
            tr { th { "Expectation" } th { "Measured" } th { "At most" } th { "Result" } }
            @for one in &verdict.expectations {
                tr {
                    td { (one.measure.title()) }
                    td { b { (or_dash(one.measured)) } }
                    td { (or_dash(one.limit)) }
                    td { @if one.limit.is_some() { (badge(if one.met { Outcome::Passed } else { Outcome::Failed })) } }
                }
            }
        }
    }
}

fn list(title: &str, lines: impl ExactSizeIterator<Item = String>) -> Markup {
    html! { @if lines.len() > 0 { details { summary { (title) } ul { @for line in lines { li { (line) } } } } } }
}
