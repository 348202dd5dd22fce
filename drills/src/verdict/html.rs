//! One page that needs no script and no network.

use super::record::{Outcome, Report, Verdict};
use super::text::{HEAD, about, figures, or_dash, reason, tally};
use super::timeline::timeline;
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
                    p.quiet { (tally(report)) " · " (about(report)) }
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
    page.into_string()
}

fn badge(outcome: Outcome) -> Markup {
    html! { span class={ "badge " (outcome) } { (outcome) } }
}

fn overview(report: &Report) -> Markup {
    html! {
        table.overview {
            tr { @for name in HEAD { th { (name) } } }
            @for (number, verdict) in report.drills.iter().enumerate() {
                tr {
                    td { a href={ "#drill-" (number) } { (verdict.name) } }
                    td { (badge(verdict.outcome)) }
                    @for figure in figures(verdict) { td { (figure) } }
                }
            }
        }
    }
}

fn drill(verdict: &Verdict) -> Markup {
    html! {
        h2 { (verdict.name) " " (badge(verdict.outcome)) }
        p { (verdict.description) }
        @if verdict.outcome != Outcome::Passed { p class={ "reason " (verdict.outcome) } { (reason(verdict)) } }
        @if !verdict.expectations.is_empty() {
            p.quiet { (verdict.setting) " " (verdict.rows_acknowledged) " rows were acknowledged." }
            (expectations(verdict))
            (timeline(&verdict.timeline))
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
