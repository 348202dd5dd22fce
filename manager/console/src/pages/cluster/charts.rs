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
    card.body(draw(series, failover.map(LeaderChange::start)))
}

pub(super) async fn page(visit: Visit, Path(name): Path<String>, Query(asked): Query<Asked>) -> Response {
    let (member, since) = (parameter(&asked, "member"), parameter(&asked, "since"));
    let (range, since) = RANGES.into_iter().find(|range| range.1 == since).unwrap_or(RANGES[1]);
    let path = api_path(&name, "/series", &[("since", since), ("member", member)]);
    // A sample arrives every 10 s, and two weeks of them are too many to read each second.
    let (shell, series) = tokio::join!(Shell::read(&visit, &name), visit.get_slowly::<SeriesView>(&path));
    let link = |since: &str, member: &str| shell.link("charts", &[("since", since), ("member", member)]);
    let past = series.iter().flat_map(|view| &view.members).map(|past| &past.member.name);
    let members = past.map(|name| (name.clone(), link(since, name)));
    let members = std::iter::once(("Leader".to_string(), link(since, ""))).chain(members);
    let choices = html! {
        div.buttons {
            (switch("Member", if member.is_empty() { "Leader" } else { member }, members))
            (switch("Range", range, RANGES.map(|(label, since)| (label.to_string(), link(since, member)))))
        }
    };
    let card = Card::new("Charts").hint("in UTC; a gap is a time without samples").aside(choices);
    visit.show(shell.live(&visit, "charts", card.body(draw(&series, None))))
}

fn draw(series: &Part<SeriesView>, mark: Option<WallTime>) -> Markup {
    let view = match series {
        Ok(view) => view,
        Err(unread) => return html! { (unread) },
    };
    let from = units::parse(&view.from).unwrap_or(WallTime(0));
    let chart = |figure: &FigureSeriesView| {
        let span_ms = figure.values.len() as u64 * u64::from(view.step_seconds) * 1000;
        let until = WallTime(from.0.saturating_add_unsigned(span_ms));
        let (format, tone) = (format_of(&figure.unit), Tone::Plain);
        // The chart's figure is its last value. The title gives its age if the series has stopped.
        let missing = figure.values.iter().rev().position(Option::is_some).unwrap_or(0) as u64;
        let mut title = figure.title.clone();
        if missing > MISSING_STEPS_MAX {
            let last = WallTime(until.0.saturating_sub_unsigned(missing * u64::from(view.step_seconds) * 1000));
            title += &format!(", until {}", units::clock(last, until));
        }
        html! { (Chart { title: &title, values: &figure.values, from, until, format, tone, mark }) }
    };
    html! {
        div.charts { @for figure in &view.series { (chart(figure)) } }
        @if !view.incomplete_nodes.is_empty() {
            footer {
                "No answer from " (view.incomplete_nodes.join(", ")) ". A leader's samples come from the copies on its standbys' hosts."
            }
        }
    }
}

fn format_of(unit: &str) -> fn(f64) -> String {
    match unit {
        "per_second" => |value| format!("{}/s", units::number(value)),
        "bytes" => |value| units::bytes(value as u64),
        "bytes_per_second" => |value| format!("{}/s", units::bytes(value as u64)),
        "seconds" => |value| units::duration((value * 1000.0) as u64),
        "percent" => |value| format!("{} %", units::number(value)),
        _ => units::number,
    }
}
