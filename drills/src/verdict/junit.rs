//! JUnit XML: a suite for each drill, with one case for its course and one for each expectation.

use super::record::{Outcome, Report, Verdict};
use maud::{Markup, html};

pub fn xml(report: &Report) -> String {
    let suites =
        html! { testsuites name="pgstead drills" { @for verdict in &report.drills { "\n" (suite(verdict)) } } };
    format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n{}\n", suites.into_string())
}

/// XML has no way to write most control characters, or these two.
fn plain(text: &str) -> String {
    pgstead_cli::one_line(text).replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}")
}

fn suite(verdict: &Verdict) -> Markup {
    let (name, why) = (plain(&verdict.name), plain(verdict.why.as_deref().unwrap_or_default()));
    let limited = || verdict.expectations.iter().filter(|one| one.limit.is_some());
    let is = |outcome| u8::from(verdict.outcome == outcome);
    let seconds = std::time::Duration::from_millis(verdict.timeline.length_ms).as_secs_f32();
    html! {
        testsuite name=(name) tests=(1 + limited().count()) failures=(verdict.missed().count())
            errors=(is(Outcome::Aborted)) skipped=(is(Outcome::Skipped)) time=(format!("{seconds:.3}")) {
            "\n" testcase classname=(name) name="completes" time=(format!("{seconds:.3}")) {
                @if verdict.outcome == Outcome::Aborted { error message=(why) { (why) } }
                @if verdict.outcome == Outcome::Skipped { skipped message=(why) {} }
            }
            @for one in limited() {
                "\n" testcase classname=(name) name=(one.measure.key()) time="0" {
                    @if one.met { system-out { (one) } } @else { failure message=(one) { (one) } }
                }
            }
        }
    }
}
