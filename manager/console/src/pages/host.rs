//! One host: its state, the effect of its loss, its findings, its pools, and the clusters that have a member on it.

use super::shared::cluster_table::cluster_table;
use super::shared::commits::Commits;
use super::shared::listing::{Asked, unread_page};
use super::shared::resources::{self, Of};
use crate::console::Console;
use crate::frame::{Page, Section};
use crate::visit::{Part, Visit};
use crate::widgets::{
    Card, Forecast, Tone, badge, empty, finding, gauge, host_state, member_legend, more, paths, pool_state, prose,
    replacement, scrolling, units,
};
use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use axum::routing::get;
use maud::{Markup, html};
use pgstead_api::Code;
use pgstead_api::percent::encode;
use pgstead_api::view::{FindingsView, NodeView, PoolView, StatusNodeView, StatusView};
use pgstead_types::WallTime;

const PAGE_SIZE: u64 = 30;
const FINDINGS_MAX: usize = 3;

pub(crate) fn routes() -> Router<Console> {
    Router::new().route("/ui/hosts/{node}", get(show))
}

async fn show(visit: Visit, Path(name): Path<String>, asked: Asked) -> Response {
    let paging = asked.paging(PAGE_SIZE);
    let of_node = format!("/v1/nodes/{}", encode(&name));
    let of_clusters = paging.request("/v1/status", &[("node", name.as_str())]);
    let of_findings = format!("/v1/findings?node={}&limit={FINDINGS_MAX}", encode(&name));
    let (view, status, findings, used) = tokio::join!(
        visit.get::<NodeView>(&of_node),
        visit.get::<StatusView>(&of_clusters),
        visit.get::<FindingsView>(&of_findings),
        resources::card(&visit, Of::Host(&name)),
    );
    let (view, status) = match (view, status) {
        (Ok(view), Ok(status)) => (view, status),
        (Err(unread), _) | (_, Err(unread)) => {
            let title = if unread.code() == Some(Code::NotFound) { "There is no such host" } else { &name };
            return visit.show(unread_page(title, Section::Hosts, &unread));
        }
    };
    let Some(node) = status.nodes.iter().find(|node| node.id == view.id) else {
        let body = html! { div.heading { h1 { (view.name) } } p.unread { "This host is joining or leaving." } };
        return visit.show(Page::live(&view.name, Section::Hosts, body));
    };
    let commits = Commits::read(&visit, &status.clusters).await;
    let (tone, state) = host_state(node, visit.now);
    let clusters = html! {
        @if status.clusters_matching == 0 {
            (empty("No cluster that you can see has a member here.", None))
        } @else {
            (cluster_table(&status.clusters, node.if_lost.as_ref().map(|_| node.id), &commits, visit.now))
        }
        (paging.footer(&paths::host(&node.name), &[], status.clusters_matching))
    };
    let body = html! {
        div.heading {
            h1 { a href="/ui/hosts" { "Hosts" } span { " / " } (node.name) }
            (badge(tone, &state))
            p { (node.region) " · zone " (node.zone) }
            div.buttons { (crate::buttons::maintain(&visit, node)) (crate::buttons::drain(&visit, node)) }
        }
        (outlook(node, visit.now))
        (finding_card(&node.name, &findings, visit.now))
        (used)
        div.split id="parts" { (pools(node)) (facts(&view, visit.now)) }
        (Card::new("Clusters with a member here").id("clusters").hint("worst first").aside(member_legend()).body(clusters))
    };
    visit.show(Page::live(&node.name, Section::Hosts, body))
}

fn finding_card(node: &str, findings: &Part<FindingsView>, now: WallTime) -> Markup {
    let all = paths::with_query("/ui/findings", &[("node", node)]);
    let card = Card::new("Findings").id("findings");
    match findings {
        Err(unread) => card.body(html! { (unread) }),
        Ok(findings) if findings.items.is_empty() => html! {},
        Ok(findings) => card.body(html! {
            @for item in &findings.items { (finding(item, now)) }
            @if findings.matching as usize > findings.items.len() {
                footer { span { "The first " (findings.items.len()) " of " (findings.matching) } (more(&all, "All its findings")) }
            }
        }),
    }
}

fn outlook(node: &StatusNodeView, now: WallTime) -> Markup {
    let (tone, title, text) = match &node.if_lost {
        Some(view) => {
            let forecast = Forecast::new(view);
            (forecast.tone, format!("If it fails now: {}", forecast.word.to_lowercase()), view.text.clone())
        }
        None => (Tone::Bad, format!("{} is unreachable", node.name), replacement(node, now)),
    };
    html! { section.outlook.(tone.class()) { (tone.icon()) div { h2 { (title) } p { (text) } } } }
}

fn pools(node: &StatusNodeView) -> Markup {
    let hint = if node.reachable == Some(true) { "" } else { "from the host's last report" };
    let card = Card::new("Storage pools").hint(hint);
    if node.pools.is_empty() {
        return card.body(html! { p.unread { "The host has not reported its pools." } });
    }
    let table = html! {
        table.table {
            thead {
                tr {
                    th { "Pool" } th { "State" } th { "Class" } th { "Driver" } th { "Used" }
                    th.number { "Free" } th.number { "Size" } th.number { "Ballast" }
                }
            }
            tbody { @for pool in &node.pools { (pool_row(pool)) } }
        }
    };
    card.body(scrolling("Storage pools", table))
}

fn pool_row(pool: &PoolView) -> Markup {
    let (tone, state) = pool_state(pool);
    let percent = pool.used.saturating_mul(100) / pool.used.saturating_add(pool.free).max(1);
    html! {
        tr {
            th scope="row" { (pool.name) }
            td { (badge(tone, state)) }
            td { (pool.class) }
            td { (pool.driver) }
            td {
                (gauge(tone, percent, &units::bytes(pool.used)))
                @if let Some(percent) = pool.metadata_used_percent { small { "metadata " (percent) " %" } }
            }
            @for size in [pool.free, pool.total, pool.ballast] { td.number { (units::bytes(size)) } }
        }
        @if let Some(why) = &pool.why { tr { td.wraps.toned.(tone.class()) colspan="8" { (prose(why)) } } }
    }
}

fn facts(view: &NodeView, now: WallTime) -> Markup {
    let majors: Vec<String> = view.postgres_majors.iter().map(u16::to_string).collect();
    let version = view.observed.as_ref().and_then(|observed| observed.version.as_deref());
    Card::new("Details").body(html! {
        dl.facts.pad {
            dt { "Address" } dd { (view.host) ", port " (view.port) }
            dt { "Raft" }
            dd { @if view.controller { "controller" } @else if view.witness && view.votes { "witness" } @else if view.votes { "voter" } @else { "no vote" } }
            dt { "pgstead" } dd { (version.unwrap_or("unknown")) }
            dt { "Postgres" } dd { (majors.join(", ")) }
            dt { "Joined" } dd { (units::time(&view.joined_at, now)) " UTC" }
            @if view.locked_out { dt { "Locked out" } dd.bad.toned { "removed as compromised" } }
        }
    })
}
