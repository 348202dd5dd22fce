//! The search in the header. It opens a cluster or a host if the text names only one, and lists the matches otherwise.

use super::shared::listing::{Asked, unread_page};
use crate::console::Console;
use crate::frame::{Page, Section};
use crate::visit::Visit;
use crate::widgets::{Card, empty, more, paths};
use axum::Router;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use maud::html;
use pgstead_api::percent::encode;
use pgstead_api::view::{ClusterView, StatusView};

const MATCHES_MAX: usize = 20;

struct Match<'a> {
    name: &'a str,
    kind: &'static str,
    path: String,
}

pub(crate) fn routes() -> Router<Console> {
    Router::new().route("/ui/go", get(go))
}

async fn go(visit: Visit, asked: Asked) -> Response {
    // Names are in lower case, and a phone begins a word with a capital.
    let text = asked.text("q").to_lowercase();
    if text.is_empty() {
        return Redirect::to("/ui/clusters").into_response();
    }
    // The list is cut and sorted by health, so it may lack the cluster that has exactly this name.
    let exact = format!("/v1/clusters/{}", encode(&text));
    let similar = format!("/v1/status?limit={MATCHES_MAX}&name={}", encode(&text));
    let (exact, status) = tokio::join!(visit.get::<ClusterView>(&exact), visit.get::<StatusView>(&similar));
    let status = match status {
        Ok(status) => status,
        Err(unread) => return visit.show(unread_page("Search", Section::Clusters, &unread)),
    };
    let cluster = |name| Match { name, kind: "cluster", path: paths::cluster(name) };
    let host = |name| Match { name, kind: "host", path: paths::host(name) };
    let hosts = || status.nodes.iter().map(|node| node.name.as_str());
    let mut matches: Vec<Match<'_>> = exact.iter().map(|view| cluster(view.name.as_str())).collect();
    matches.extend(hosts().filter(|name| *name == text).map(host));
    if matches.is_empty() {
        matches.extend(status.clusters.iter().map(|row| cluster(row.name.as_str())));
        matches.extend(hosts().filter(|name| name.contains(&text)).take(MATCHES_MAX).map(host));
    }
    if let [only] = &matches[..] {
        return Redirect::to(&only.path).into_response();
    }
    let list = html! {
        @if matches.is_empty() {
            (empty("No cluster or host has this text in its name. A deleted cluster may still have events.", None))
            footer { (more(&paths::with_query("/ui/events", &[("cluster", text.as_str())]), "Search the events")) }
        } @else {
            ul.matches { @for found in &matches { li { a href=(found.path) { b { (found.name) } " " small { (found.kind) } } } } }
            @if status.clusters_matching as usize > MATCHES_MAX {
                footer { (more(&paths::with_query("/ui/clusters", &[("q", text.as_str())]), "All matching clusters")) }
            }
        }
    };
    let body = html! {
        div.heading { h1 { "Search" } }
        (Card::new(&format!("Names with “{text}”")).body(list))
    };
    visit.show(Page::still("Search", Section::Clusters, body))
}
