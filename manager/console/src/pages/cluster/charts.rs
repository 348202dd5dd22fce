//! A cluster's series: four on the summary, and all of them on their own tab.

use super::leader_change::LeaderChange;
use super::shell::{Asked, Shell, api_path, parameter, switch};
use crate::visit::{Part, Visit};
use crate::widgets::units::{self, MINUTE_MS};
use crate::widgets::{Card, Chart, Tone, more};
use axum::extract::{Path, Query};
use axum::response::Response;
use maud::{Markup, html};
use pgstead_api::view::{ClusterView, FigureSeriesView, SeriesView};
use pgstead_types::WallTime;

const MAIN: &str = "commits_per_second,disk_busy_percent,sessions_waiting_lock,lag_bytes";
/// The label and the `since` of each range.
const RANGES: [(&str, &str); 5] =
    [("15 min", "15m"), ("1 h", "1h"), ("6 h", "6h"), ("24 h", "24h"), ("14 days", "14d")];
/// A minute has six samples, and nothing older than two weeks is kept.
const SPAN_MS_MIN: i64 = 60_000;
const SPAN_MS_MAX: i64 = 14 * 24 * 3_600_000;
/// The form of a time in the address and in its input.
pub(super) const INPUT: &str = "%Y-%m-%dT%H:%M:%S";
/// The charts of a failover show mostly the time before it, because its cause is there.
const BEFORE_MS: u64 = 12 * MINUTE_MS;
const AFTER_MS: u64 = 3 * MINUTE_MS;
/// The newest steps may lack their samples without a fault.
const MISSING_STEPS_MAX: u64 = 3;

pub(super) async fn read_main(
    visit: &Visit,
    cluster: &ClusterView,
    failover: Option<&LeaderChange>,
) -> Part<SeriesView> {
    let (since, until) = match failover.map(LeaderChange::start) {
        None => ("15m".to_string(), String::new()),
        Some(start) => {
            let until = WallTime(start.0.saturating_add_unsigned(AFTER_MS)).min(visit.now);
            (WallTime(until.0.saturating_sub_unsigned(BEFORE_MS + AFTER_MS)).to_string(), until.to_string())
        }
    };
    let head = cluster.standby.as_ref().map_or("", |standby| standby.head.name.as_str());
    visit
        .get(&api_path(
            &cluster.name,
            "/series",
            &[("names", MAIN), ("since", &since), ("until", &until), ("member", head)],
        ))
        .await
}

pub(super) fn main_card(shell: &Shell, series: &Part<SeriesView>, failover: Option<&LeaderChange>) -> Markup {
    let around = format!("Around the {}", failover.map_or("", LeaderChange::noun));
    let (title, hint) = match failover {
        Some(_) => (around.as_str(), "of the leader at each moment; the dotted line is the failure"),
        None if shell.cluster.as_ref().is_ok_and(|cluster| cluster.standby.is_some()) => {
            ("The last 15 minutes", "of the head, in UTC")
        }
        None => ("The last 15 minutes", "of the leader, in UTC"),
    };
    let card = Card::new(title).hint(hint).id("charts").aside(more(&shell.link("charts", &[]), "All charts"));
    card.body(draw(series, failover.map(LeaderChange::start), None))
}

/// What the tab shows. Each of its links changes one of these.
#[derive(Clone, Copy)]
struct Choice<'a> {
    member: &'a str,
    /// One series to draw large, or empty for all.
    series: &'a str,
    /// One of `RANGES`. `from` and `until` replace it.
    since: &'a str,
    from: &'a str,
    until: &'a str,
}

impl Choice<'_> {
    fn link(self, shell: &Shell) -> String {
        let Self { member, series, since, from, until } = self;
        shell.link(
            "charts",
            &[("since", since), ("member", member), ("series", series), ("from", from), ("until", until)],
        )
    }
}

pub(super) async fn page(visit: Visit, Path(name): Path<String>, Query(asked): Query<Asked>) -> Response {
    let [member, alone, since, from, until] =
        ["member", "series", "since", "from", "until"].map(|name| parameter(&asked, name));
    let is_zoomed = !from.is_empty() || !until.is_empty();
    let (range, since) =
        if is_zoomed { ("", "") } else { RANGES.into_iter().find(|range| range.1 == since).unwrap_or(RANGES[1]) };
    let choice = Choice { member, series: alone, since, from, until };
    // The inputs have no offset, and their labels say UTC.
    let [start, end] =
        [from, until].map(|at| units::parse(&format!("{at}Z")).map_or(at.to_string(), |at| at.to_string()));
    let start = if is_zoomed { start.as_str() } else { since };
    let path =
        api_path(&name, "/series", &[("since", start), ("until", end.as_str()), ("member", member), ("names", alone)]);
    // A sample arrives every 10 s, and two weeks of them are too many to read each second.
    let read = async { if is_zoomed { visit.get_patiently(&path).await } else { visit.get_slowly(&path).await } };
    let (shell, series): (Shell, Part<SeriesView>) = tokio::join!(Shell::read(&visit, &name), read);
    let past = series.iter().flat_map(|view| &view.members).map(|past| &past.member.name);
    let members = past.map(|name| (name.clone(), Choice { member: name, ..choice }.link(&shell)));
    let members = std::iter::once(("Leader".to_string(), Choice { member: "", ..choice }.link(&shell))).chain(members);
    let ranges =
        RANGES.map(|(label, since)| (label.to_string(), Choice { since, from: "", until: "", ..choice }.link(&shell)));
    let choices = html! {
        div.buttons {
            (switch("Member", if member.is_empty() { "Leader" } else { member }, members))
            (switch("Range", range, ranges))
        }
    };
    let card = Card::new("Charts").hint("in UTC; a gap is a time without samples").aside(choices);
    let controls = zoom_controls(&shell, choice, series.as_ref().ok().map(span_of), visit.now);
    let content = card.body(html! { (controls) (draw(&series, None, Some((&shell, choice)))) });
    visit.show(if is_zoomed { shell.still(&visit, "charts", content) } else { shell.live(&visit, "charts", content) })
}

/// The start of the first step, and the end of the last one.
fn span_of(view: &SeriesView) -> (WallTime, WallTime) {
    let from = units::parse(&view.from).unwrap_or(WallTime(0));
    let steps = view.series.first().map_or(0, |figure| figure.values.len()) as u64;
    (from, WallTime(from.0.saturating_add_unsigned(steps * u64::from(view.step_seconds) * 1000)))
}

/// The span with this middle and this length, as far as it has samples.
fn span_around(middle_ms: i64, length_ms: i64, now: WallTime) -> [WallTime; 2] {
    let length_ms = length_ms.clamp(SPAN_MS_MIN, SPAN_MS_MAX);
    let until = (middle_ms + length_ms / 2).clamp(now.0 - SPAN_MS_MAX + length_ms, now.0);
    [WallTime(until - length_ms), WallTime(until)]
}

/// They do without the script what a drag across a chart does.
fn zoom_controls(shell: &Shell, choice: Choice<'_>, shown: Option<(WallTime, WallTime)>, now: WallTime) -> Markup {
    let links = shown.map(|(from, until)| {
        let (middle, length) = (from.0.midpoint(until.0), until.0 - from.0);
        [
            ("Earlier", -length / 2, length),
            ("Zoom in", 0, length / 2),
            ("Zoom out", 0, length * 2),
            ("Later", length / 2, length),
        ]
        .map(|(label, shift, length)| {
            let [from, until] = span_around(middle + shift, length, now).map(|at| units::formatted(at, INPUT));
            (label.to_string(), Choice { since: "", from: &from, until: &until, ..choice }.link(shell))
        })
    });
    let all = (!choice.series.is_empty()).then(|| Choice { series: "", ..choice }.link(shell));
    html! {
        form.filters.pad action=(shell.link("charts", &[])) {
            input type="hidden" name="member" value=(choice.member);
            input type="hidden" name="series" value=(choice.series);
            @for (label, name, value) in [("From, in UTC", "from", choice.from), ("Until", "until", choice.until)] {
                label.field { (label) input id=(name) type="datetime-local" step="1" name=(name) value=(value); }
            }
            button { "Show" }
            @if let Some(links) = links { (switch("Zoom", "", links)) }
            @if let Some(all) = all { a.button href=(all) { "All charts" } }
            small.drag-hint { "Drag across a chart to zoom in." }
        }
    }
}

/// On the tab, each title leads to a large chart, and a drag zooms.
fn draw(series: &Part<SeriesView>, mark: Option<WallTime>, tab: Option<(&Shell, Choice<'_>)>) -> Markup {
    let view = match series {
        Ok(view) => view,
        Err(unread) => return html! { (unread) },
    };
    let (from, until) = span_of(view);
    let is_alone = tab.is_some_and(|(_, choice)| !choice.series.is_empty());
    let zoom = tab.map(|(shell, choice)| Choice { since: "", from: "", until: "", ..choice }.link(shell));
    let chart = |figure: &FigureSeriesView| {
        let link =
            tab.filter(|_| !is_alone).map(|(shell, choice)| Choice { series: &figure.name, ..choice }.link(shell));
        let (format, tone) = (format_of(&figure.unit), Tone::Plain);
        // The chart's figure is its last value. The title gives its age if the series has stopped.
        let missing = figure.values.iter().rev().position(Option::is_some).unwrap_or(0) as u64;
        let mut title = figure.title.clone();
        if missing > MISSING_STEPS_MAX {
            let last = WallTime(until.0.saturating_sub_unsigned(missing * u64::from(view.step_seconds) * 1000));
            title += &format!(", until {}", units::clock(last, until));
        }
        html! { (Chart { title: &title, values: &figure.values, from, until, format, tone, marks: mark.as_slice(), link }) }
    };
    html! {
        div.charts.large[is_alone] data-zoom=[zoom] data-from-ms=(from.0) data-to-ms=(until.0) {
            @for figure in &view.series { (chart(figure)) }
        }
        @if !view.incomplete_nodes.is_empty() {
            footer {
                "No answer from " (view.incomplete_nodes.join(", ")) ". A leader's samples come from the copies on its standbys' hosts."
            }
        }
    }
}

pub(super) fn format_of(unit: &str) -> fn(f64) -> String {
    match unit {
        "per_second" => |value| format!("{}/s", units::number(value)),
        "bytes" => |value| units::bytes(value as u64),
        "bytes_per_second" => |value| format!("{}/s", units::bytes(value as u64)),
        "seconds" => |value| units::duration((value * 1000.0) as u64),
        "milliseconds" => |value| pgstead_api::history::sentences::time(value as f32),
        "percent" => |value| format!("{} %", units::number(value)),
        _ => units::number,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zoom_stays_between_a_minute_and_two_weeks_and_never_shows_the_future() {
        let now = WallTime(1_800_000_000_000);
        let ago = |middle_ago, length| span_around(now.0 - middle_ago, length, now).map(|at| now.0 - at.0);
        assert_eq!(ago(600_000, 200_000), [700_000, 500_000]);
        assert_eq!(ago(0, 10), [SPAN_MS_MIN, 0]);
        assert_eq!(ago(SPAN_MS_MAX, 2 * SPAN_MS_MAX), [SPAN_MS_MAX, 0]);
    }
}
