//! The events of the deployment, newest first. With the filter by token, this is the audit.

use super::shared::listing::{Asked, choice, filter};
use crate::console::Console;
use crate::frame::{Page, Section};
use crate::visit::{Part, Visit};
use crate::widgets::{Card, empty, event_sign, paths, prose, scrolling, units};
use axum::Router;
use axum::response::Response;
use axum::routing::get;
use http::{Method, StatusCode};
use maud::{Markup, html};
use pgstead_api::view::{EventView, EventsView};
use pgstead_types::{EventKind, WallTime};

const PAGE_SIZE: &str = "50";
/// A sequence number beyond all events. The API reads the journal only if a request has `before`.
const AFTER_ALL: &str = "9007199254740991";

/// The choices of the filter by kind: its value, its text, and the API's kinds.
const TOPICS: [(&str, &str, &[EventKind]); 6] = [
    ("", "All events", &[]),
    (
        "leaders",
        "Changes of leader",
        &[
            EventKind::EpochBegan,
            EventKind::LeaderChosen,
            EventKind::LeaderPromoted,
            EventKind::LeaderConfirmed,
            EventKind::MayHaveLost,
            EventKind::FailoverForced,
            EventKind::SwitchoverRequested,
        ],
    ),
    ("findings", "Findings", &[EventKind::FindingRaised, EventKind::FindingCleared]),
    ("hosts", "Hosts lost and back", &[EventKind::NodeUnreachable, EventKind::NodeReachable]),
    ("backups", "Backups", &[EventKind::BackupEnded]),
    ("passwords", "Passwords", &[EventKind::PasswordRead, EventKind::PasswordChanged]),
];

pub(crate) fn routes() -> Router<Console> {
    Router::new().route("/ui/events", get(show))
}

async fn show(visit: Visit, asked: Asked) -> Response {
    let (cluster, by) = (asked.text("cluster"), asked.text("by"));
    let (topic, _, kinds) = TOPICS.into_iter().find(|(topic, ..)| *topic == asked.text("topic")).unwrap_or(TOPICS[0]);
    let kinds = EventKind::list(kinds);
    let before = asked.text("before").parse::<u64>().map(|before| before.to_string()).unwrap_or_default();
    // A search may read the journal from the disk, so it gets more time, and is not repeated each second.
    let is_search = [cluster, by, kinds.as_str(), before.as_str()].iter().any(|value| !value.is_empty());
    let start = if is_search && before.is_empty() { AFTER_ALL } else { before.as_str() };
    let search = [("last", PAGE_SIZE), ("cluster", cluster), ("by", by), ("kinds", kinds.as_str()), ("before", start)];
    let request = paths::with_query("/v1/events", &search);
    let events: Part<EventsView> =
        if is_search { visit.check(Method::GET, &request, None).await } else { visit.get(&request).await };
    let link = |before: &str| {
        paths::with_query("/ui/events", &[("cluster", cluster), ("by", by), ("topic", topic), ("before", before)])
    };
    let list = match &events {
        Err(unread) => html! { (unread) },
        Ok(page) => html! {
            (notes(page))
            @if page.events.is_empty() {
                (empty(if page.next_before.is_some() { "No event matches so far." } else { "No event matches." }, None))
            } @else {
                (scrolling("Events", table(&page.events, visit.now)))
            }
            @if !before.is_empty() || page.next_before.is_some() {
                footer {
                    @if !before.is_empty() { a.more href=(link("")) { "Newest" } }
                    @if let Some(older) = page.next_before { a.more href=(link(&older.to_string())) rel="next" { "Older" } }
                }
            }
        },
    };
    let title = if by.is_empty() { "What happened".to_string() } else { format!("What {by} did") };
    let body = html! {
        div.heading {
            h1 { "Events" }
            form.filters action="/ui/events" {
                (filter("Cluster", "cluster", cluster))
                (filter("By token", "by", by))
                (choice("Kind", "topic", &TOPICS.map(|(value, text, _)| (value, text)), topic))
                button { "Filter" }
            }
        }
        (Card::new(&title).hint("newest first").body(list))
    };
    let page = if is_search {
        Page::still("Events", Section::Events, body)
    } else {
        Page::live("Events", Section::Events, body)
    };
    visit.show(page.with_status(events.as_ref().map_or_else(|unread| unread.status(), |_| StatusCode::OK)))
}

fn notes(page: &EventsView) -> Markup {
    html! {
        @if page.quorum == Some(false) { p.note.warn { "This node has no quorum, so it may lack newer events." } }
        @if page.missed > 0 { p.note.warn { "This node's journal lacks " (page.missed) " events of this time. Another node may have them." } }
        @if page.unknown_token { p.note { "No token has this name now. A revoked token's events are still found." } }
    }
}

fn table(events: &[EventView], now: WallTime) -> Markup {
    html! {
        table.table.journal {
            thead { tr { th { "Time (UTC)" } th { "Event" } th { "Cluster" } th { "By" } th { "Kind" } } }
            tbody {
                @for event in events.iter().rev() {
                    @let (tone, icon) = event_sign(event);
                    tr id={ "event-" (event.sequence) } {
                        td.muted { (units::time(&event.at, now)) }
                        td.wraps.(tone.class()) { (icon) (prose(&event.message)) }
                        td { @if let Some(name) = &event.cluster_name { a href=(paths::cluster(name)) { b { (name) } } } }
                        td {
                            @if let Some(by) = &event.by {
                                a href=(paths::with_query("/ui/events", &[("by", by.name.as_str())])) { b { (by.name) } }
                                @if let Some(address) = &by.address { " " small { (address) } }
                            } @else {
                                span.muted { "pgstead" }
                            }
                        }
                        td.muted { code { (event.kind) } }
                    }
                }
            }
        }
    }
}
