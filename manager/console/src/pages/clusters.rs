//! The list of clusters, worst first, with filters by name and project.

use super::shared::cluster_table::cluster_table;
use super::shared::commits::Commits;
use super::shared::listing::{Asked, filter, unread_page};
use crate::buttons;
use crate::console::Console;
use crate::frame::{Page, Section};
use crate::visit::Visit;
use crate::widgets::{Card, empty, member_legend, units};
use axum::Router;
use axum::response::Response;
use axum::routing::get;
use maud::html;
use pgstead_api::view::StatusView;

const PAGE_SIZE: u64 = 50;

pub(crate) fn routes() -> Router<Console> {
    Router::new().route("/ui/clusters", get(show))
}

async fn show(visit: Visit, asked: Asked) -> Response {
    let (name, project, paging) = (asked.text("q"), asked.text("project"), asked.paging(PAGE_SIZE));
    let request = paging.request("/v1/status", &[("name", name), ("project", project)]);
    let status = match visit.get::<StatusView>(&request).await {
        Ok(status) => status,
        Err(unread) => return visit.show(unread_page("Clusters", Section::Clusters, &unread)),
    };
    let commits = Commits::read(&visit, &status.clusters).await;
    let list = html! {
        @if !status.clusters.is_empty() {
            (cluster_table(&status.clusters, None, &commits, visit.now))
        } @else if !name.is_empty() || !project.is_empty() {
            (empty("No cluster matches. Leave the filters empty to see all clusters.", None))
        } @else if status.clusters_matching == 0 {
            (empty("There is no cluster yet. Create one:", Some("pgstead cluster create app --members 1")))
        }
        (paging.footer("/ui/clusters", &[("q", name), ("project", project)], status.clusters_matching))
    };
    let title = units::plural(status.clusters_matching.into(), "cluster");
    let body = html! {
        div.heading {
            h1 { "Clusters" }
            p { (status.verdict.writes) }
            (buttons::new_cluster(&visit))
            form.filters action="/ui/clusters" {
                (filter("Name", "q", name)) (filter("Project", "project", project)) button { "Filter" }
            }
        }
        (Card::new(&title).hint("worst first").aside(member_legend()).body(list))
    };
    visit.show(Page::live("Clusters", Section::Clusters, body))
}
