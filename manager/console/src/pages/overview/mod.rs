//! The first page: whether to act, the findings, the map of clusters and hosts, the restore windows, and the last events.

mod columns;
mod happened;
mod map;
mod verdict;

use super::shared::commits::Commits;
use super::shared::listing::{Asked, unread_page};
use super::shared::windows::{Window, read_windows};
use crate::buttons::pause;
use crate::console::Console;
use crate::frame::{Page, Section};
use crate::visit::Visit;
use crate::widgets::{Card, empty, finding, more, timeline, timeline_legend, units};
use axum::Router;
use axum::response::Response;
use axum::routing::get;
use columns::Grouping;
use maud::{Markup, html};
use pgstead_api::view::{Condition, EventsView, FindingView, Level, StatusClusterView, StatusView};
use pgstead_types::{Severity, WallTime};

const FINDINGS_MAX: usize = 3;
/// Each window costs a listing of a repository. The page Backups has all of them.
const WINDOWS_MAX: usize = 6;

pub(crate) fn routes() -> Router<Console> {
    Router::new().route("/ui", get(show))
}

async fn show(visit: Visit, asked: Asked) -> Response {
    let (status, events) =
        tokio::join!(visit.get::<StatusView>("/v1/status?limit=50"), visit.get::<EventsView>("/v1/events?last=100"));
    let status = match status {
        Ok(status) => status,
        Err(unread) => return visit.show(unread_page("The state is unknown", Section::Overview, &unread)),
    };
    let backed_up: Vec<&StatusClusterView> =
        status.clusters.iter().filter(|cluster| !cluster.backups.is_empty()).take(WINDOWS_MAX).collect();
    let (commits, windows) = tokio::join!(Commits::read(&visit, &status.clusters), read_windows(&visit, &backed_up));
    let grouping = Grouping::choose(&status, asked.text("by"));
    let body = html! {
        (verdict::verdict(&status, &commits, visit.now))
        @if let Some(paused) = &status.pause {
            div.buttons id="paused" { p.note.warn { "All clusters are paused " (paused.in_words()) "." } (pause(&visit, None, true)) }
        }
        (findings(&status, visit.now))
        (map::map(&status, grouping, &commits, visit.now))
        div.split id="past" { (restorable(&status, &windows, visit.now)) (happened::card(&events, visit.now)) }
        @if status.pause.is_none() && status.counts.clusters > 0 { div.buttons id="pause" { (pause(&visit, None, false)) } }
    };
    visit.show(Page::live(verdict::title(&status), Section::Overview, body))
}

/// The first findings with different codes. A warning about a member on a lost host gives way to the finding about that host.
fn urgent(status: &StatusView) -> Vec<&FindingView> {
    let is_of_lost_member = |item: &FindingView| {
        let mut members = status.clusters.iter().flat_map(|cluster| &cluster.members);
        members.any(|member| member.condition == Condition::Lost && item.member.as_ref() == Some(&member.name))
    };
    let mut chosen: Vec<&FindingView> = Vec::new();
    for item in &status.findings {
        let is_consequence = !chosen.is_empty() && item.severity < Severity::Error && is_of_lost_member(item);
        if chosen.len() < FINDINGS_MAX && !is_consequence && chosen.iter().all(|other| other.code != item.code) {
            chosen.push(item);
        }
    }
    chosen
}

fn findings(status: &StatusView, now: WallTime) -> Markup {
    let (errors, warnings) = (u64::from(status.counts.errors), u64::from(status.counts.warnings));
    let urgent = urgent(status);
    html! {
        @if !urgent.is_empty() {
            section.urgent id="findings" {
                h2.unseen { "Findings" }
                div.columns {
                    @for item in &urgent {
                        div.card { (finding(item, now)) }
                    }
                }
                @if errors + warnings > urgent.len() as u64 {
                    p {
                        (units::plural(errors, "error")) " and " (units::plural(warnings, "warning")) " "
                        (more("/ui/findings", "All findings"))
                    }
                }
            }
        }
    }
}

fn restorable(status: &StatusView, windows: &[Window<'_>], now: WallTime) -> Markup {
    let card = Card::new("What can be restored");
    let active = status.clusters.iter().filter(|cluster| cluster.level != Level::Inactive);
    let bare: Vec<&str> = active.filter(|cluster| cluster.backups.is_empty()).map(|cluster| &*cluster.name).collect();
    let is_partial = status.clusters.len() < status.clusters_matching as usize;
    if windows.is_empty() {
        let text = match status.clusters.len() {
            0 => "Nothing yet. A cluster has backups once it has a repository, on another disk or in S3.".to_string(),
            shown if is_partial => format!("None of these {shown} clusters has a repository."),
            _ => "Nothing. No cluster has a repository. Add one, on another disk or in S3.".to_string(),
        };
        let first = "pgstead repository add near --url /mnt/backups";
        return card.aside(more("/ui/backups", "Backups")).body(empty(&text, Some(first)));
    }
    let tracks: Vec<_> = windows.iter().map(|window| window.track(now)).collect();
    card.aside(timeline_legend()).body(html! {
        (timeline(&tracks, now, None))
        @if !bare.is_empty() || status.clusters_matching as usize > WINDOWS_MAX {
            footer {
                @if !bare.is_empty() {
                    span.warn.toned {
                        "No backups of " (units::names(&bare, bare.len() as u64, 3))
                        @if is_partial { " among the clusters above" } "."
                    }
                }
                (more("/ui/backups", "All backups"))
            }
        }
    })
}
