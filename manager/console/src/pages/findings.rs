//! The findings of the deployment, of a cluster or of a host, most severe first, each with its remedy.

use super::shared::listing::{Asked, unread_page};
use crate::console::Console;
use crate::frame::{Page, Section};
use crate::visit::Visit;
use crate::widgets::{Card, empty, finding, more, units};
use axum::Router;
use axum::response::Response;
use axum::routing::get;
use maud::html;
use pgstead_api::view::FindingsView;

const PAGE_SIZE: u64 = 30;

pub(crate) fn routes() -> Router<Console> {
    Router::new().route("/ui/findings", get(show))
}

async fn show(visit: Visit, asked: Asked) -> Response {
    let paging = asked.paging(PAGE_SIZE);
    let filters = ["cluster", "node"].map(|name| (name, asked.text(name)));
    let findings = match visit.get::<FindingsView>(&paging.request("/v1/findings", &filters)).await {
        Ok(findings) => findings,
        Err(unread) => return visit.show(unread_page("Findings", Section::Overview, &unread)),
    };
    let list = html! {
        @if !findings.observed {
            p.unread { "No controller answers, so this list is incomplete." }
        } @else if findings.matching == 0 {
            (empty("Nothing needs attention.", None))
        }
        @for item in &findings.items { (finding(item, visit.now)) }
        (paging.footer("/ui/findings", &filters, findings.matching))
    };
    let title = units::plural(findings.matching.into(), "finding");
    let subject = filters.iter().map(|(_, name)| *name).find(|name| !name.is_empty());
    let body = html! {
        div.heading {
            h1 { "Findings" @if let Some(name) = subject { " of " (name) } }
            @if subject.is_some() { (more("/ui/findings", "All findings")) }
        }
        (Card::new(&title).hint("most severe first").body(list))
        (Card::new("Report a bug").body(empty(
            "This command writes an archive without secrets for a bug report. Run it on a host. It needs no quorum.",
            Some("pgstead report"),
        )))
    };
    visit.show(Page::live("Findings", Section::Overview, body))
}
