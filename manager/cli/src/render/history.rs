//! Series as a summary or as values, and the oldest sessions of a sample.

use super::layout::{age, or_dash, table};
use pgstead_api::history::figures::Merge;
use pgstead_api::view::{FigureSeriesView, OldestSessionsView, SampledSessionView, SeriesView};
use pgstead_types::{Bytes, WallTime};
use std::time::Duration;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const BARS_MAX: usize = 30;

fn value(series: &FigureSeriesView, value: Option<f64>) -> String {
    in_unit(&series.unit, value)
}

pub(super) fn in_unit(unit: &str, value: Option<f64>) -> String {
    or_dash(value.map(|value| match unit {
        "bytes" | "bytes_per_second" => Bytes(value as u64).to_string(),
        _ if value >= 100.0 || value.fract() == 0.0 => format!("{value:.0}"),
        _ if value >= 1.0 => format!("{value:.1}"),
        _ => format!("{value:.3}"),
    }))
}

/// Each bar is the peak of its steps, from zero to the highest value. A dot is a gap.
pub(super) fn bars(values: &[Option<f64>]) -> String {
    let peak = |values: &[Option<f64>]| Merge::Max.of(values.iter().flatten().copied());
    let highest = peak(values).filter(|highest| *highest > 0.0).unwrap_or(1.0);
    let bar = |value: f64| BARS[((value / highest * 7.0).round() as usize).min(7)];
    values.chunks(values.len().div_ceil(BARS_MAX).max(1)).map(|steps| peak(steps).map_or('·', bar)).collect()
}

pub fn series_summary(view: &SeriesView, width: u16) -> String {
    let row = |series: &FigureSeriesView| {
        let [least, mean, most] =
            [Merge::Min, Merge::Mean, Merge::Max].map(|merge| merge.of(series.values.iter().flatten().copied()));
        let figures = [series.values.last().copied().flatten(), least, mean, most].map(|one| value(series, one));
        [series.name.clone()].into_iter().chain(figures).chain([bars(&series.values)]).collect::<Vec<_>>()
    };
    let subject = match &view.member {
        Some(member) => member.name.clone(),
        None => format!("the leader of {}", view.cluster.name),
    };
    let head = ["series", "last", "min", "mean", "max", "course"];
    let rows = table(&head, view.series.iter().map(row).collect(), width);
    format!("{subject}, from {} in steps of {} s\n{rows}", view.from, view.step_seconds)
}

pub fn series_values(view: &SeriesView, width: u16) -> String {
    let from = WallTime::parse(&view.from).unwrap_or_default();
    let row = |step: usize| {
        let at = from.plus(Duration::from_secs(step as u64 * u64::from(view.step_seconds)));
        let values = view.series.iter().map(|series| value(series, series.values.get(step).copied().flatten()));
        [at.to_string().replace(".000Z", "Z")].into_iter().chain(values).collect::<Vec<_>>()
    };
    let head: Vec<&str> = ["time"].into_iter().chain(view.series.iter().map(|series| series.name.as_str())).collect();
    table(&head, (0..view.series.first().map_or(0, |series| series.values.len())).map(row).collect(), width)
}

pub fn oldest_sessions(view: &OldestSessionsView, width: u16) -> String {
    let Some(at) = &view.sampled_at else { return format!("{} has no sample", view.member.name) };
    if view.sessions.is_empty() {
        return format!("no transaction was open at {at}");
    }
    let row = |session: &SampledSessionView| {
        let SampledSessionView { pid, role, database, state, wait, transaction_age_ms, query, .. } = session.clone();
        vec![pid.to_string(), age(transaction_age_ms), role, database, state, or_dash(wait), query]
    };
    let head = ["pid", "age", "role", "database", "state", "wait", "query"];
    format!("at {at}\n{}", table(&head, view.sessions.iter().map(row).collect(), width))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_not_drawn_as_zero() {
        assert_eq!(bars(&[Some(0.0), None, Some(4.0), Some(7.0)]), "▁·▅█");
        assert_eq!((bars(&[Some(0.0); 361]).chars().count(), bars(&[])), (28, String::new()));
    }
}
