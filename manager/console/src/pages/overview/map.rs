//! The map: a row for each cluster, a column for each host, zone or region, and below each column the effect of its loss.

use super::columns::{Column, Grouping, wires};
use crate::pages::shared::cluster_table::cluster_heading;
use crate::pages::shared::commits::Commits;
use crate::widgets::{
    Card, Forecast, Label, Tone, empty, fullest_pool, host_state, is_stopped_on_purpose, member_legend, member_pill,
    more, paths, region_lines, replacement, units,
};
use maud::{Markup, html};
use pgstead_api::view::{ForecastView, StatusClusterView, StatusView};
use pgstead_types::WallTime;

/// A longer map scrolls between its fixed head and foot, so that the forecasts stay in view.
const ROWS_UNSCROLLED_MAX: usize = 10;
const LINES_MAX: usize = 6;

pub(super) fn map(status: &StatusView, grouping: Grouping, commits: &Commits, now: WallTime) -> Markup {
    let card = Card::new("Clusters and hosts").id("map");
    if status.clusters.is_empty() {
        let first = format!("pgstead cluster create app --members {}", if status.nodes.len() < 3 { 1 } else { 3 });
        return card
            .aside(more("/ui/hosts", "Hosts"))
            .body(empty("There is no cluster yet. Create one:", Some(&first)));
    }
    let columns = grouping.columns(status);
    let regions = || columns.chunk_by(|_, next| !next.begins_region);
    let is_partial = status.clusters.len() < status.clusters_matching as usize;
    let body = html! {
        div.scroll.long[status.clusters.len() > ROWS_UNSCROLLED_MAX] tabindex="0" role="group" aria-label="Members by host" {
            table.map {
                colgroup {
                    col;
                    @for column in &columns { col class=[classes(column, None)]; }
                    col.edge;
                }
                thead {
                    @if grouping != Grouping::Region && regions().count() > 1 {
                        tr.regions {
                            th scope="row" { "Region" }
                            @for region in regions() {
                                th.edge scope="col" colspan=(region.len()) { (region[0].first.region) }
                            }
                            td.edge { "Last 15 min" }
                        }
                    }
                    tr.places {
                        th scope="col" { small { "Cluster" } }
                        @for column in &columns {
                            th class=[classes(column, None)] scope="col" { (column_head(column, grouping, now)) }
                        }
                        th.edge scope="col" { small { "Commits per second" } }
                    }
                }
                tbody { @for cluster in &status.clusters { (row(cluster, &columns, grouping, commits)) } }
                tfoot { (forecasts(status, &columns, grouping, now)) }
            }
        }
        @if !status.lines.is_empty() || is_partial {
            footer {
                @if !status.lines.is_empty() { span { "Network between regions" } (region_lines(&status.lines, LINES_MAX)) }
                @if is_partial {
                    span.rest { "The worst " (status.clusters.len()) " of " (units::count(status.clusters_matching.into())) }
                    (more("/ui/clusters", "All clusters"))
                }
            }
        }
    };
    card.hint("worst first; a standby shows its lag").aside(member_legend()).body(body)
}

fn classes(column: &Column<'_>, tone: Option<Tone>) -> Option<String> {
    let classes = [column.begins_region.then_some("edge"), column.is_lost().then_some("lost"), tone.map(Tone::class)];
    Some(classes.into_iter().flatten().collect::<Vec<_>>().join(" ")).filter(|classes| !classes.is_empty())
}

fn column_head(column: &Column<'_>, grouping: Grouping, now: WallTime) -> Markup {
    let (first, hosts) = (column.first, units::plural(column.nodes.len() as u64, "host"));
    let (tone, state) = host_state(first, now);
    let reachable: Vec<_> = column.nodes.iter().filter(|node| node.reachable == Some(true)).collect();
    let silent = column.nodes.iter().filter(|node| node.reachable == Some(false));
    let silent: Vec<&str> = silent.map(|node| node.name.as_str()).collect();
    html! {
        div {
            @match grouping {
                Grouping::Host => { a href=(paths::host(&first.name)) { (first.name) } " " small { "zone " (first.zone) } }
                Grouping::Zone => { a href="/ui/hosts" { "zone " (first.zone) } " " small { (hosts) } }
                Grouping::Region => { a href="/ui/hosts" { (first.region) } " " small { (hosts) } }
            }
        }
        @if grouping == Grouping::Host && tone != Tone::Good {
            span.gauge.(tone.class()) { (state) }
        } @else if !silent.is_empty() {
            span.gauge.bad { "Silent: " (units::names(&silent, silent.len() as u64, 1)) }
        } @else {
            (fullest_pool(&reachable))
        }
    }
}

fn row(cluster: &StatusClusterView, columns: &[Column<'_>], grouping: Grouping, commits: &Commits) -> Markup {
    let place = |member| Some((columns.iter().position(|column| column.holds(member))?, member));
    let placed: Vec<_> = cluster.members.iter().filter_map(place).collect();
    let mut wires = wires(&placed, columns.len());
    if is_stopped_on_purpose(cluster.health) {
        wires.fill(None);
    }
    let label = if grouping == Grouping::Host { Label::State } else { Label::HostAndState };
    html! {
        tr id={ "cluster-" (cluster.name) } {
            (cluster_heading(cluster))
            @for (index, wire) in wires.into_iter().enumerate() {
                td class=[wire.map(|wire| wire.class())] {
                    @for (_, member) in placed.iter().filter(|(place, _)| *place == index) { (member_pill(member, cluster, label)) }
                }
            }
            td { (commits.of(cluster)) }
        }
    }
}

fn forecasts(status: &StatusView, columns: &[Column<'_>], grouping: Grouping, now: WallTime) -> Markup {
    let others: Vec<Grouping> = Grouping::offered(status).into_iter().filter(|by| *by != grouping).collect();
    // With all hosts in one column, the loss of that column says nothing.
    let shows_whole = grouping == Grouping::Host || columns.len() > 1;
    let switches = html! {
        @for by in others { (more(&format!("/ui?by={}", by.word()), &format!("By {}", by.word()))) }
    };
    html! {
        @if grouping != Grouping::Host {
            tr {
                th scope="row" { b { "If one host fails now" } "the worst effect, and its hosts" }
                @for column in columns { (worst_host(column, now)) }
                td.edge { @if !shows_whole { (switches) } }
            }
        }
        @if shows_whole {
            tr {
                th scope="row" { b { "If this " (grouping.word()) " fails now" } "the worst effect on a cluster" }
                @for column in columns { (cell(column, column.if_lost, now)) }
                td.edge { (switches) }
            }
        }
    }
}

fn worst_host(column: &Column<'_>, now: WallTime) -> Markup {
    let forecasts = column.nodes.iter().filter_map(|node| Some((&*node.name, node.if_lost.as_ref()?)));
    let forecasts: Vec<_> = forecasts.map(|(name, view)| (name, view.impact, Forecast::new(view))).collect();
    let Some((.., worst)) = forecasts.iter().max_by_key(|(_, impact, forecast)| (forecast.tone, *impact)) else {
        return cell(column, None, now);
    };
    let hosts = forecasts.iter().filter(|(.., forecast)| forecast.word == worst.word);
    let hosts: Vec<&str> = hosts.map(|(name, ..)| *name).collect();
    let shown = Forecast { text: units::names(&hosts, hosts.len() as u64, 1), ..*worst };
    html! { td class=[classes(column, Some(worst.tone))] title=(worst.text) { (shown.block()) } }
}

fn cell(column: &Column<'_>, view: Option<&ForecastView>, now: WallTime) -> Markup {
    let forecast = view.map(Forecast::new);
    html! {
        td class=[classes(column, forecast.as_ref().map(|forecast| forecast.tone))] {
            @match (&forecast, column.nodes) {
                (Some(forecast), _) => (forecast.block()),
                (None, _) if !column.is_lost() => "Unknown.",
                (None, [node]) => { "Lost already. " (replacement(node, now)) }
                (None, _) => "Lost already.",
            }
        }
    }
}
