//! The list of hosts, with the effect of losing each host, zone and region, the lines between regions, and the edges.

use super::shared::listing::{Asked, unread_page};
use super::shared::resources::{self, Of};
use crate::console::Console;
use crate::frame::{Page, Section};
use crate::visit::{Part, Visit};
use crate::widgets::{
    Card, Forecast, Tone, badge, empty, fullest_pool, host_state, paths, region_lines, replacement, scrolling, units,
};
use axum::Router;
use axum::response::Response;
use axum::routing::get;
use maud::{Markup, html};
use pgstead_api::Page as List;
use pgstead_api::view::{AreaView, EdgeView, StatusNodeView, StatusView};
use pgstead_types::WallTime;

const PAGE_SIZE: u64 = 60;
const AREAS_MAX: usize = 60;
const LINES_MAX: usize = 45;

pub(crate) fn routes() -> Router<Console> {
    Router::new().route("/ui/hosts", get(show))
}

async fn show(visit: Visit, asked: Asked) -> Response {
    let (status, edges, used) = tokio::join!(
        visit.get::<StatusView>("/v1/status?limit=1"),
        visit.get::<List<EdgeView>>("/v1/edges?limit=100"),
        resources::card(&visit, Of::Hosts)
    );
    let status = match status {
        Ok(status) => status,
        Err(unread) => return visit.show(unread_page("Hosts", Section::Hosts, &unread)),
    };
    let paging = asked.paging(PAGE_SIZE);
    let mut nodes: Vec<&StatusNodeView> = status.nodes.iter().collect();
    nodes.sort_by_key(|node| node.reachable != Some(false));
    let list = html! {
        (scrolling("Hosts", host_table(paging.of(&nodes), visit.now)))
        (paging.footer("/ui/hosts", &[], status.counts.nodes))
    };
    let title = units::plural(status.counts.nodes.into(), "host");
    let body = html! {
        div.heading { h1 { "Hosts" } p { (summary(&status)) } }
        (Card::new(&title).hint("unreachable first, then by region and zone").body(list))
        @if status.nodes.len() < 3 {
            (Card::new("Add a host").body(empty(
                "A failover needs three hosts. Create a join token for another one:",
                Some("pgstead token create"),
            )))
        }
        (used)
        (areas(&status))
        @if !status.lines.is_empty() {
            (Card::new("Network between regions").hint("the shortest round trip").id("lines").body(html! {
                div.pad { (region_lines(&status.lines, LINES_MAX)) }
            }))
        }
        (edge_card(&edges))
    };
    visit.show(Page::live("Hosts", Section::Hosts, body))
}

fn summary(status: &StatusView) -> String {
    let counts = &status.counts;
    match (&status.no_quorum, counts.nodes_reachable, counts.voters_reachable) {
        (Some(why), _, _) => format!("There is no quorum: {why}."),
        (None, Some(nodes), Some(voters)) => {
            format!("Reachable: {nodes} of {} hosts, and {voters} of {} voters.", counts.nodes, counts.voters)
        }
        _ => "No controller answers, so the hosts' states are unknown.".into(),
    }
}

fn host_table(nodes: &[&StatusNodeView], now: WallTime) -> Markup {
    html! {
        table.table {
            thead {
                tr {
                    th { "Host" } th { "State" } th { "If it fails now" } th { "Fullest pool" }
                    th { "Region and zone" } th { "Raft" } th.number { "Members" } th.number { "Leaders" }
                }
            }
            tbody {
                @for node in nodes {
                    @let (tone, state) = host_state(node, now);
                    tr id={ "host-" (node.name) } {
                        th scope="row" { a href=(paths::host(&node.name)) { (node.name) } }
                        td { (badge(tone, &state)) }
                        td.outcome {
                            @match node.if_lost.as_ref().map(Forecast::new) {
                                Some(forecast) => { (forecast.badge()) " " (forecast.text) }
                                None => (replacement(node, now)),
                            }
                        }
                        td { (fullest_pool(&[*node])) }
                        td { (node.region) " · " (node.zone) }
                        td { @if node.controller { "controller" } @else if node.witness && node.votes { "witness" } @else if node.votes { "voter" } @else { span.muted { "no vote" } } }
                        td.number { (node.members) }
                        td.number { (node.leaders) }
                    }
                }
            }
        }
    }
}

/// Leaves out an area that holds every host, and a zone that is one host or its whole region. Their rows would say nothing new.
fn areas(status: &StatusView) -> Markup {
    let hosts_in = |region: &str| status.nodes.iter().filter(|node| node.region == region).count();
    let tells_more = |area: &&AreaView| match area.zone {
        None => area.nodes.len() < status.nodes.len(),
        Some(_) => (2..hosts_in(&area.region)).contains(&area.nodes.len()),
    };
    let areas: Vec<&AreaView> = status.areas.iter().filter(tells_more).collect();
    if areas.is_empty() {
        return html! {};
    }
    let table = html! {
        table.table {
            thead { tr { th { "Region" } th { "Zone" } th { "If it fails now" } th { "Hosts" } } }
            tbody {
                @for area in areas.iter().take(AREAS_MAX) {
                    tr {
                        th scope="row" { @if area.zone.is_some() { span.within { (area.region) } } @else { (area.region) } }
                        td { @match &area.zone { Some(zone) => (zone), None => span.muted { "all zones" } } }
                        td.outcome {
                            @match area.if_lost.as_ref().map(Forecast::new) {
                                Some(forecast) => { (forecast.badge()) " " (forecast.text) }
                                None => { (badge(Tone::Bad, "Lost")) " All its hosts are unreachable." }
                            }
                        }
                        td { (units::names(&area.nodes, area.nodes.len() as u64, 5)) }
                    }
                }
            }
        }
    };
    Card::new("Regions and zones").hint("the worst effect on a cluster").id("areas").body(html! {
        (scrolling("Regions and zones", table))
        @if areas.len() > AREAS_MAX { footer { "The first " (AREAS_MAX) " of " (areas.len()) } }
    })
}

fn edge_card(edges: &Part<List<EdgeView>>) -> Markup {
    let card = Card::new("Edges").hint("hosts that run only a gateway").id("edges");
    let edges = match edges {
        Ok(edges) if edges.items.is_empty() => return html! {},
        Ok(edges) => edges,
        Err(unread) => return card.body(html! { (unread) }),
    };
    let table = html! {
        table.table {
            thead { tr { th { "Edge" } th { "State" } th { "Region" } th { "Address" } th { "Version" } th.number { "Clusters" } } }
            tbody {
                @for edge in &edges.items {
                    tr {
                        th scope="row" { (edge.name) }
                        td { @if edge.reachable { (badge(Tone::Good, "Reachable")) } @else { (badge(Tone::Bad, "Unreachable")) } }
                        td { (edge.region) }
                        td { (edge.host) }
                        td { (edge.version.as_deref().unwrap_or(units::UNKNOWN)) }
                        td.number { (edge.clusters.len()) }
                    }
                }
            }
        }
    };
    card.body(html! {
        (scrolling("Edges", table))
        @if edges.next.is_some() { footer { "There are more edges. " code { "pgstead node list" } " shows all." } }
    })
}
