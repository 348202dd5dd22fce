//! A cluster's events, newest first, and the leaders that it has had.

use super::shell::{Asked, Shell, parameter};
use crate::visit::Visit;
use crate::widgets::{Card, Tone, badge, empty, event_list, more, paths, scrolling};
use axum::extract::{Path, Query};
use axum::response::Response;
use http::Method;
use maud::{Markup, html};
use pgstead_api::view::{ClusterView, EventsView};

const LEADERS_SHOWN: usize = 20;

pub(super) async fn page(visit: Visit, Path(name): Path<String>, Query(asked): Query<Asked>) -> Response {
    let shell = Shell::read(&visit, &name).await;
    // With `before`, the node also searches its journal. That is too much work for each second, so such a page is not live.
    let before = match parameter(&asked, "before") {
        "" if shell.is_gone() => i64::MAX.to_string(),
        before => before.to_string(),
    };
    let path = paths::with_query("/v1/events", &[("cluster", &shell.name), ("last", "100"), ("before", &before)]);
    let events = if before.is_empty() {
        visit.get::<EventsView>(&path).await
    } else {
        visit.check(Method::GET, &path, None).await
    };
    let list = Card::new("Events").hint("newest first, in UTC").body(html! {
        @match &events {
            Err(unread) => (unread),
            Ok(view) => {
                @if view.quorum == Some(false) { p.note.warn { "This node has no quorum, so it may lack the newest events." } }
                @if view.events.is_empty() { (empty("No event of this cluster is in this part of the journal.", None)) }
                @else { (event_list(view.events.iter().rev(), visit.now)) }
                @if let Some(next) = view.next_before {
                    footer { (more(&shell.link("events", &[("before", &next.to_string())]), "Older events")) }
                }
            }
        }
    });
    let content = match &shell.cluster {
        Ok(cluster) => html! { div.split { (list) div.stack { (leaders(cluster)) } } },
        Err(_) => list,
    };
    visit.show(if before.is_empty() {
        shell.live(&visit, "events", content)
    } else {
        shell.still(&visit, "events", content)
    })
}

fn leaders(cluster: &ClusterView) -> Markup {
    let table = html! {
        table.table {
            thead { tr { th { "Epoch" } th { "Leader" } th { "Timeline" } th { "From" } } }
            tbody {
                @for entry in cluster.history.iter().rev().take(LEADERS_SHOWN) {
                    @let forced = cluster.forced.iter().find(|forced| forced.epoch == entry.epoch);
                    tr { td { (entry.epoch) } td { (entry.leader) } td { (entry.timeline) } td { code { (entry.fork_lsn) } } }
                    @if forced.is_some() || entry.possible_loss.is_some() {
                        tr {
                            td.wraps colspan="4" {
                                @if let Some(forced) = forced { (badge(Tone::Warn, "Forced")) " by " (forced.by) ". " }
                                @if let Some(loss) = &entry.possible_loss { (badge(Tone::Bad, "Possible loss")) " " (loss) }
                            }
                        }
                    }
                }
            }
        }
    };
    let body = if cluster.history.is_empty() {
        empty("No member has been promoted yet.", None)
    } else {
        scrolling("Leaders", table)
    };
    Card::new("Leaders").hint("one for each promotion").body(body)
}
