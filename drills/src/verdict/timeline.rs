//! Faults, roles, writes, latency and lag on one axis of time. Shapes stretch with the page, and texts keep their size.

use super::record::{Lane, Point, State, Timeline};
use crate::measure::Amount;
use maud::{Markup, html};
use pgstead_types::Bytes;

/// More labels than that touch each other on a phone.
const TICKS_MAX: u64 = 6;

/// Less lag than this is no lag, and must not fill the chart.
const LAG_SCALE_BYTES_MIN: u64 = 1 << 20;

pub fn timeline(line: &Timeline) -> Markup {
    let gap = Amount::Ms(line.gap_until_ms.saturating_sub(line.gap_from_ms)).to_string();
    let per_second = |writes: u64| format!("{} a second", writes * 1000 / line.step_ms.max(1));
    let lag_scale = Scale::Linear { top_min: LAG_SCALE_BYTES_MIN };
    html! {
        div.timeline {
            div.label { "Faults" }
            div.lane {
                @for fault in &line.faults {
                    (span(line, "fault", fault.from_ms, fault.until_ms, &fault.to_string()))
                }
            }
            div.label { "Longest write gap " b { (gap) } }
            div.lane { (span(line, "gap", line.gap_from_ms, Some(line.gap_until_ms), &gap)) }
            @if !line.command_runs.is_empty() {
                div.label { "Your command" }
                div.lane {
                    @for run in &line.command_runs {
                        @let outcome = if run.succeeded { "passed" } else { "failed" };
                        (span(line, &format!("run {outcome}"), run.from_ms, Some(run.until_ms), outcome))
                    }
                }
            }
            @for lane in &line.lanes {
                div.label { (lane.node) " " span.quiet { (lane.member) } }
                div.lane { (roles(line, lane)) }
            }
            (chart(line, "Writes", |point| point.writes, per_second, Scale::Linear { top_min: 0 }))
            (chart(line, "Latency", |point| point.latency_ms_max, |ms| format!("{ms} ms"), Scale::Log))
            (chart(line, "Standby lag", |point| point.lag_bytes_max, |bytes| Bytes(bytes).to_string(), lag_scale))
            (axis(line))
        }
        p.legend {
            span { i.fault {} "fault" }
            @for state in [State::Leader, State::Standby, State::Changing, State::Down, State::Unknown] {
                span { i class=(state) {} (state) }
            }
        }
        details open {
            summary { "Times of the faults" }
            ul {
                @for fault in &line.faults {
                    li {
                        (fault) @if fault.took_controller { ", with the controller," } " at " (Amount::Ms(fault.from_ms))
                        @if let Some(ms) = fault.until_ms { ", over at " (Amount::Ms(ms)) }
                        @if let Some(ms) = fault.recovered_ms { ", all members back at " (Amount::Ms(ms)) }
                        @if let Some(ms) = fault.write_gap_ms { ", write gap " (Amount::Ms(ms)) }
                    }
                }
            }
        }
    }
}

fn percent(line: &Timeline, ms: u64) -> String {
    format!("{:.2}%", 100.0 * ms as f64 / line.length_ms.max(1) as f64)
}

fn span(line: &Timeline, class: &str, from_ms: u64, until_ms: Option<u64>, text: &str) -> Markup {
    let width = percent(line, until_ms.unwrap_or(line.length_ms).saturating_sub(from_ms));
    html! { div class={ "span " (class) } style={ "left:" (percent(line, from_ms)) ";width:" (width) } title=(text) { span { (text) } } }
}

fn roles(line: &Timeline, lane: &Lane) -> Markup {
    html! {
        @for (place, role) in lane.roles.iter().enumerate() {
            @let state = role.state.to_string();
            (span(line, &state, role.from_ms, lane.roles.get(place + 1).map(|next| next.from_ms), &state))
        }
    }
}

#[derive(Clone, Copy)]
enum Scale {
    Linear {
        top_min: u64,
    },
    /// One write that waited for a failover would flatten all others.
    Log,
}

fn chart(line: &Timeline, title: &str, value: fn(&Point) -> u64, unit: impl Fn(u64) -> String, scale: Scale) -> Markup {
    let top_min = if let Scale::Linear { top_min } = scale { top_min } else { 0 };
    let top = line.points.iter().map(value).max().unwrap_or(0).max(top_min);
    let height = |value: u64| match scale {
        Scale::Linear { .. } => value as f64,
        Scale::Log => (value as f64).ln_1p(),
    };
    let step =
        |point: &Point| format!("V{:.0}h{}", 100.0 - 100.0 * height(value(point)) / height(top.max(1)), line.step_ms);
    let steps: String = line.points.iter().map(step).collect();
    let middle = match scale {
        Scale::Linear { .. } => top / 2,
        Scale::Log => top.isqrt(),
    };
    // On a scale of very few units, the two labels would overlap.
    let marks = [top, middle].into_iter().take(if top < 4 { 1 } else { 2 }).filter(|mark| *mark > 0);
    html! {
        div.label { (title) @if let Scale::Log = scale { " " small.quiet { "log scale" } } }
        div.chart {
            svg viewBox={ "0 0 " (line.length_ms.max(1)) " 100" } preserveAspectRatio="none" role="img"
                aria-label={ (title) " over time" } {
                path d={ "M0 100" (steps) "V100Z" } {}
            }
            @for mark in marks {
                div.mark style={ "bottom:" (format!("{:.0}%", 100.0 * height(mark) / height(top))) } { span { (unit(mark)) } }
            }
        }
    }
}

fn axis(line: &Timeline) -> Markup {
    let mut round = (3..12).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_u64.pow(power)));
    let every_ms = round.find(|ms| ms * TICKS_MAX > line.length_ms).unwrap_or(line.length_ms);
    // None so near the end that its text would leave the page.
    let ticks = (0..TICKS_MAX).map(|tick| tick * every_ms).filter(|ms| *ms < line.length_ms - line.length_ms / 10);
    html! { div.axis { @for ms in ticks { span style={ "left:" (percent(line, ms)) } { (Amount::Ms(ms)) } } } }
}
