//! The document around a page: its head, the header with the sections, and the banner for a page that has lost its node.

use crate::assets;
use axum::response::{Html, IntoResponse, Response};
use http::StatusCode;
use maud::{DOCTYPE, Markup, html};
use pgstead_api::view::AccessTokenView;
use pgstead_types::WallTime;

/// The entry of the header that a page belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Section {
    Overview,
    Clusters,
    Hosts,
    Backups,
    Events,
    Access,
}

const SECTIONS: [(Section, &str, &str); 6] = [
    (Section::Overview, "/ui", "Overview"),
    (Section::Clusters, "/ui/clusters", "Clusters"),
    (Section::Hosts, "/ui/hosts", "Hosts"),
    (Section::Backups, "/ui/backups", "Backups"),
    (Section::Events, "/ui/events", "Events"),
    (Section::Access, "/ui/access", "Access"),
];

pub(crate) struct Page {
    title: String,
    section: Section,
    body: Markup,
    is_live: bool,
    status: StatusCode,
}

impl Page {
    /// A page that fetches itself each second while it is visible.
    pub fn live(title: impl Into<String>, section: Section, body: Markup) -> Self {
        Self { title: title.into(), section, body, is_live: true, status: StatusCode::OK }
    }

    /// A page that stays as it was drawn, such as a form with its dry run.
    pub fn still(title: impl Into<String>, section: Section, body: Markup) -> Self {
        Self { is_live: false, ..Self::live(title, section, body) }
    }

    pub fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }
}

/// The facts of a visit that the header shows.
pub(crate) struct Header<'a> {
    pub who: &'a AccessTokenView,
    pub node_name: &'a str,
    pub now: WallTime,
    /// The names and URLs of other nodes' consoles. `None` behind `pgstead console`, which changes nodes and has no logout.
    pub other_nodes: Option<Vec<(String, String)>>,
}

pub(crate) fn show(header: &Header<'_>, page: Page) -> Response {
    let body = html! {
        body data-live[page.is_live] {
            (top(header, &page))
            div.stale #stale role="alert" hidden {
                p {
                    b { "This page is old. " }
                    "Its data is from " (clock(header.now)) ", and " (header.node_name) " has not answered since. "
                    @match &header.other_nodes {
                        None => "Check that pgstead console still runs. It tries every host.",
                        Some(nodes) => @for (name, url) in nodes { a href=(url) { "Try " (name) } " " },
                    }
                }
            }
            main #main tabindex="-1" { (page.body) }
        }
    };
    (page.status, document(&page.title, html! {}, body)).into_response()
}

fn top(header: &Header<'_>, page: &Page) -> Markup {
    html! {
        header.top {
            a.skip href="#main" { "Skip to the content" }
            (brand())
            nav.sections aria-label="Sections" {
                @for (section, path, name) in SECTIONS {
                    a href=(path) aria-current=[(section == page.section).then_some("page")] { (name) }
                }
            }
            form.go action="/ui/go" role="search" {
                input #go name="q" placeholder="Go to a cluster or host" aria-label="Go to a cluster or host"
                    aria-keyshortcuts="/" autocomplete="off" maxlength="63";
                kbd aria-hidden="true" { "/" }
            }
            span.live #live {
                span #liveness { "Read" } " from " (header.node_name) " · " (clock(header.now))
            }
            button.pause #pause type="button" hidden { "Stop refresh" }
            span.who {
                b { (header.who.name) }
                @if header.who.name != header.who.role.as_str() { " " (header.who.role.as_str()) }
            }
            @if header.other_nodes.is_some() {
                form.logout method="post" action="/ui/logout" { button { "Log out" } }
            }
        }
    }
}

pub(crate) fn brand() -> Markup {
    html! { a.brand href="/ui" { img src="/ui/icon.svg" alt="" width="22" height="22"; "pgstead" } }
}

fn clock(now: WallTime) -> Markup {
    let at = jiff::Timestamp::from_millisecond(now.0).unwrap_or_default();
    html! { time datetime=(at.to_string()) { (at.strftime("%H:%M:%S UTC").to_string()) } }
}

pub(crate) fn document(title: &str, head: Markup, body: Markup) -> Html<String> {
    let page = html! {
        (DOCTYPE)
        html lang="en" data-assets=(*assets::VERSION) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · pgstead" }
                link rel="icon" href="/ui/icon.svg";
                link rel="stylesheet" href="/ui/console.css";
                script src="/ui/console.js" defer {}
                (head)
            }
            (body)
        }
    };
    Html(page.into_string())
}

/// A page for a visitor who is not logged in.
pub(crate) fn outside(status: StatusCode, title: &str, head: Markup, content: Markup) -> Response {
    (status, document(title, head, html! { body { main.login #main { (content) } } })).into_response()
}
