//! The answer of `pgstead why`: the causes in sentences, and then the tables behind them.

use super::history::{bars, in_unit};
use super::layout::{or_dash, table};
use crate::plain::one_line;
use pgstead_api::history::sentences::{number, time};
use pgstead_api::view::{CauseView, ChangeView, ComparedFigureView, DiagnosisView, StatementLoadView, WaitView};

/// `--output json` has more of each text.
const TEXT_CHARS_MAX: usize = 120;

/// A time of the API to the second, such as `2026-03-15 03:12:39`.
fn moment(time: &str) -> String {
    time.get(..19).unwrap_or(time).replace('T', " ")
}

fn clock(time: &str) -> &str {
    time.get(11..19).unwrap_or(time)
}

fn figure(unit: &str, value: Option<f64>) -> String {
    or_dash(value.map(|value| match unit {
        "milliseconds" => time(value as f32),
        "percent" => format!("{value:.0} %"),
        "bytes_per_second" => format!("{}/s", in_unit(unit, Some(value))),
        "per_second" => format!("{}/s", number(value as f32)),
        _ => number(value as f32),
    }))
}

/// A cause in the first step of the range may have begun earlier.
fn cause(cause: &CauseView, range_from: &str) -> String {
    let from = moment(&cause.from) + if cause.from == range_from { " or earlier" } else { "" };
    let when = match &cause.until {
        Some(until) => format!("from {from} to {}, in UTC", clock(until)),
        None => format!("since {from}, in UTC, and it goes on"),
    };
    format!("{}\n  When: {when}\n  What to do: {}", one_line(&cause.sentence), one_line(&cause.remedy))
}

fn wait(wait: &WaitView) -> Vec<String> {
    let (share, sessions) = (figure("percent", Some(wait.percent)), figure("count", Some(wait.sessions)));
    vec![wait.event.clone(), share, sessions, wait.meaning.clone()]
}

fn statement(one: &StatementLoadView) -> Vec<String> {
    let mut text: String = one.text.chars().take(TEXT_CHARS_MAX).collect();
    if text.len() < one.text.len() {
        text += " …";
    }
    let [mean, usual, yesterday] =
        [one.mean_ms, one.usual_mean_ms, one.yesterday_mean_ms].map(|ms| figure("milliseconds", ms));
    let (share, calls) = (figure("percent", Some(one.percent)), figure("per_second", Some(one.calls_per_second)));
    vec![
        share,
        calls,
        mean,
        usual,
        yesterday,
        figure("count", one.blocks_per_call),
        or_dash(one.main_wait.clone()),
        text,
    ]
}

fn change(change: &ChangeView) -> Vec<String> {
    vec![moment(&change.at), change.text.trim_matches('`').to_string()]
}

pub fn diagnosis(view: &DiagnosisView, width: u16) -> String {
    let mut parts = Vec::from_iter(view.causes.iter().map(|one| cause(one, &view.from)));
    if parts.is_empty() {
        parts.push(one_line(&view.answer));
    }
    let subject =
        view.member.as_ref().map_or_else(|| format!("The leader of {}", view.cluster.name), |it| it.name.clone());
    parts.push(format!("{subject}, from {} to {} UTC:", moment(&view.from), moment(&view.until)));
    let compared = |one: &ComparedFigureView| {
        let course = view.series.iter().find(|series| series.name == one.name).map(|series| bars(&series.values));
        let yesterday = figure(&one.unit, one.yesterday) + if one.differs { " (differs)" } else { "" };
        vec![one.title.clone(), figure(&one.unit, one.value), yesterday, course.unwrap_or_default()]
    };
    let known = view.figures.iter().filter(|one| one.value.or(one.yesterday).is_some());
    let tables: [(&[&str], Vec<_>); 4] = [
        (&["wait event", "share", "sessions", "the sessions wait for"], view.waits.iter().map(wait).collect()),
        (
            &["share", "calls", "mean", "usual", "yesterday", "pages", "main wait", "statement"],
            view.statements.iter().map(statement).collect(),
        ),
        (&["figure", "value", "yesterday", "course"], known.map(compared).collect()),
        (&["changed at", "change"], view.changes.iter().map(change).collect()),
    ];
    parts.extend(tables.into_iter().filter(|(_, rows)| !rows.is_empty()).map(|(head, rows)| table(head, rows, width)));
    parts.extend(view.notes.iter().map(|note| one_line(note)));
    parts.join("\n\n")
}
