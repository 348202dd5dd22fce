//! Clusters as the rows of a table, for the list of clusters and for a host.

use super::commits::Commits;
use crate::widgets::{Label, Tone, impact_badge, is_stopped_on_purpose, member_pill, paths, scrolling, units};
use maud::{Markup, html};
use pgstead_api::view::{LeaderChangeView, Role, RpoState, StatusClusterView};
use pgstead_types::{NodeId, WallTime};

/// The head of a cluster's row: its level, its name, and the most notable fact.
pub(crate) fn cluster_heading(cluster: &StatusClusterView) -> Markup {
    let tone = Tone::from(cluster.level);
    html! {
        th.subject.(tone.class()) scope="row" {
            (tone.icon())
            a href=(paths::cluster(&cluster.name)) { (cluster.name) }
            " "
            small { (cluster.reason) }
        }
    }
}

/// With `host`, one column gives the effect of that host's loss on each cluster.
pub(crate) fn cluster_table(
    clusters: &[StatusClusterView],
    host: Option<NodeId>,
    commits: &Commits,
    now: WallTime,
) -> Markup {
    let table = html! {
        table.table {
            thead {
                tr {
                    th { "Cluster" } th { "Members" }
                    th { @if host.is_some() { "If this host fails" } @else { "Commits are" } }
                    th { "Last change of leader" } th { "Project" } th { "Postgres" }
                    th.number { "Commits per second" }
                }
            }
            tbody {
                @for cluster in clusters {
                    tr id={ "cluster-" (cluster.name) } {
                        (cluster_heading(cluster))
                        td.pills { (members(cluster)) }
                        td {
                            @match cluster.members.iter().find(|member| Some(member.node.id) == host) {
                                Some(member) => (impact_badge(member.if_lost)),
                                None if is_stopped_on_purpose(cluster.health) => (units::UNKNOWN),
                                None => (durability(cluster.rpo)),
                            }
                        }
                        td { (last_change(cluster.last_change.as_ref(), now)) }
                        td { (cluster.project) }
                        td { (cluster.postgres_major) }
                        td { (commits.of(cluster)) }
                    }
                }
            }
        }
    };
    scrolling("Clusters", table)
}

fn members(cluster: &StatusClusterView) -> Markup {
    let mut members: Vec<_> = cluster.members.iter().collect();
    members.sort_by_key(|member| member.role != Role::Leader);
    html! { @for member in members { (member_pill(member, cluster, Label::Host)) } }
}

fn durability(rpo: RpoState) -> Markup {
    match rpo {
        RpoState::Zero => html! { "replicated" },
        RpoState::Asynchronous => html! { "asynchronous" },
        RpoState::SingleCopy => html! { "on one disk" },
        RpoState::Unbounded => html! { span.warn.toned { "on one disk for now" } },
        RpoState::WritesWait => html! { span.bad.toned { "waiting" } },
        RpoState::Unknown => html! { span.muted { "unknown" } },
    }
}

fn last_change(change: Option<&LeaderChangeView>, now: WallTime) -> Markup {
    let Some(change) = change else { return html! { (units::UNKNOWN) } };
    html! {
        @if !change.failover { "Planned, " } @else if change.same_leader { "Recovery " } @else { "Failover " }
        (units::ago(&change.at, now))
        @if change.may_have_lost { " " span.bad.toned { "with possible loss" } }
    }
}
