//! Series as SVG. A missing sample is a gap in the line, never a zero, and every scale begins at zero.

use super::states::Tone;
use super::units::{self, DAY_MS, MINUTE_MS, UNKNOWN};
use maud::{Markup, Render, html};
use pgstead_types::WallTime;
use std::fmt::Write;

/// The grid that a series is drawn on. Coordinates are whole numbers, to keep pages small; CSS stretches the drawing.
#[derive(Clone, Copy)]
struct Canvas {
    width: usize,
    height: u32,
    points_max: usize,
}

const SPARKLINE: Canvas = Canvas { width: 90, height: 48, points_max: 19 };
/// Fewer points show no course. Two of them look like a slash.
const SPARKLINE_POINTS_MIN: usize = 4;
const CHART: Canvas = Canvas { width: 600, height: 200, points_max: 120 };

/// A small line without axes. The figure beside it must give the present value.
pub(crate) fn sparkline(values: &[Option<f64>]) -> Markup {
    let top = greatest(values).unwrap_or(0.0);
    let points = thinned(values, SPARKLINE.points_max).into_iter().flatten().count();
    html! {
        svg.sparkline viewBox="0 0 90 48" preserveAspectRatio="none" aria-hidden="true" {
            @if points >= SPARKLINE_POINTS_MIN { (SPARKLINE.draw(values, top)) }
        }
    }
}

/// One series with its title, its last value and its axes. Several go into a `div.charts`.
pub(crate) struct Chart<'a> {
    pub(crate) title: &'a str,
    /// Evenly spaced, oldest first.
    pub(crate) values: &'a [Option<f64>],
    /// The times of the first and the last value.
    pub(crate) from: WallTime,
    pub(crate) until: WallTime,
    /// Writes a value with its unit.
    pub(crate) format: fn(f64) -> String,
    /// `Plain` for an ordinary series.
    pub(crate) tone: Tone,
    /// The moments to point out, such as the loss of a leader.
    pub(crate) marks: &'a [WallTime],
    /// The address that the title leads to.
    pub(crate) link: Option<String>,
}

impl Render for Chart<'_> {
    fn render(&self) -> Markup {
        let peak = greatest(self.values);
        let top = round_up(peak.unwrap_or(0.0));
        let last = self.values.iter().rev().flatten().next().map(|value| (self.format)(*value));
        let span_ms = units::ms_between(self.from, self.until);
        let pattern = match span_ms {
            _ if span_ms > 3 * DAY_MS => "%b %-d",
            _ if span_ms > DAY_MS + 10 * MINUTE_MS => "%b %-d %H:%M",
            _ if span_ms < 10 * MINUTE_MS => "%H:%M:%S",
            _ => "%H:%M",
        };
        let middle = WallTime(self.from.0.midpoint(self.until.0));
        let marks = self.marks.iter().filter(|at| (self.from..=self.until).contains(at));
        let marks_x =
            marks.map(|at| units::ms_between(self.from, *at).saturating_mul(CHART.width as u64) / span_ms.max(1));
        let label = match peak {
            Some(peak) => format!("{}: at most {} in {}", self.title, (self.format)(peak), units::duration(span_ms)),
            None => format!("{}: no samples", self.title),
        };
        html! {
            figure.chart.(self.tone.class()) {
                figcaption {
                    @if let Some(link) = &self.link { a href=(link) { (self.title) } } @else { span { (self.title) } }
                    b { (last.as_deref().unwrap_or(UNKNOWN)) }
                }
                div.scale aria-hidden="true" { @if peak.is_some() { span { ((self.format)(top)) } span { "0" } } }
                div.plot {
                    svg viewBox="0 0 600 200" preserveAspectRatio="none" role="img" aria-label=(label) {
                        path.rules d="M0 0H600M0 100H600M0 200H600" {}
                        (CHART.draw(self.values, top))
                        @for x in marks_x { path.mark d={ "M" (x) " 0V200" } {} }
                    }
                    @if peak.is_none() { small { "No samples" } }
                }
                div.times aria-hidden="true" {
                    @for at in [self.from, middle, self.until] { span { (units::formatted(at, pattern)) } }
                }
            }
        }
    }
}

impl Canvas {
    fn draw(self, values: &[Option<f64>], top: f64) -> Markup {
        let (line, area) = self.paths(values, top);
        html! { path.area d=(area) {} path.line d=(line) {} }
    }

    /// The path of the line, and the path of the area below it.
    fn paths(self, values: &[Option<f64>], top: f64) -> (String, String) {
        let values = thinned(values, self.points_max);
        let steps = values.len().saturating_sub(1).max(1);
        let height = f64::from(self.height);
        let point = |(index, value): (usize, &Option<f64>)| {
            let share = if top > 0.0 { ((*value)? / top).clamp(0.0, 1.0) } else { value.map(|_| 0.0)? };
            Some((index * self.width / steps, (height - share * height).round() as u32))
        };
        let points: Vec<Option<(usize, u32)>> = values.iter().enumerate().map(point).collect();
        let (mut line, mut area) = (String::new(), String::new());
        for run in points.split(Option::is_none) {
            let Some(Some((first_x, _))) = run.first() else { continue };
            let pairs: Vec<String> = run.iter().flatten().map(|(x, y)| format!("{x} {y}")).collect();
            let pairs = pairs.join(" ");
            // A segment without length makes a single sample visible as a dot.
            let _ = write!(line, "M{pairs}{}", if run.len() == 1 { "h0" } else { "" });
            let _ = write!(area, "M{pairs}V{}H{first_x}z", self.height);
        }
        (line, area)
    }
}

fn greatest(values: &[Option<f64>]) -> Option<f64> {
    values.iter().flatten().copied().filter(|value| value.is_finite()).reduce(f64::max)
}

/// Reduces a series to `points_max` values. Of each group it keeps the value farthest from the mean, so spikes and dips stay.
fn thinned(values: &[Option<f64>], points_max: usize) -> Vec<Option<f64>> {
    let known = |group: &[Option<f64>]| -> Vec<f64> {
        group.iter().flatten().copied().filter(|value| value.is_finite()).collect()
    };
    let all = known(values);
    let mean = all.iter().sum::<f64>() / all.len().max(1) as f64;
    let farthest = |group| known(group).into_iter().max_by(|a, b| (a - mean).abs().total_cmp(&(b - mean).abs()));
    values.chunks(values.len().div_ceil(points_max).max(1)).map(farthest).collect()
}

/// The next round number, as the top of a scale.
fn round_up(value: f64) -> f64 {
    if value <= 0.0 {
        return 1.0;
    }
    let power = 10_f64.powf(value.log10().floor());
    [1.0, 2.0, 4.0, 6.0, 8.0].into_iter().map(|digit| digit * power).find(|top| *top >= value).unwrap_or(10.0 * power)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_sample_breaks_the_line() {
        let (line, area) = SPARKLINE.paths(&[Some(0.0), Some(10.0), None, Some(5.0)], 10.0);
        assert_eq!(line, "M0 48 30 0M90 24h0");
        assert_eq!(area, "M0 48 30 0V48H0zM90 24V48H90z");
        assert_eq!(SPARKLINE.paths(&[None, Some(f64::NAN)], 0.0), (String::new(), String::new()));
    }

    #[test]
    fn a_sparkline_stays_empty_until_it_shows_a_course() {
        let is_drawn = |samples| {
            let values = [vec![None; 90 - samples], vec![Some(1.0); samples]].concat();
            sparkline(&values).into_string().contains("<path")
        };
        assert_eq!([2, 10, 20].map(is_drawn), [false, false, true]);
    }

    #[test]
    fn a_long_series_keeps_its_spike_and_its_dip() {
        let mut values = vec![Some(100.0); 1000];
        (values[333], values[777]) = (Some(900.0), Some(0.0));
        let kept = thinned(&values, 19);
        assert!(kept.len() <= 19 && kept.contains(&Some(900.0)) && kept.contains(&Some(0.0)), "{kept:?}");
    }

    #[test]
    fn a_scale_ends_at_a_round_number_above_the_peak() {
        assert_eq!([0.0, 61.0, 840.0, 3120.0].map(round_up), [1.0, 80.0, 1000.0, 4000.0]);
    }
}
