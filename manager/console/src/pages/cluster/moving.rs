//! The data that moves into a cluster or out of it: its source, its upgrade, its links and its followers. Most clusters have no such card.

use super::shell::api_path;
use crate::visit::{Part, Visit};
use crate::widgets::{Card, Tone, badge, gauge, prose, scrolling, sentence, units};
use maud::{Markup, html};
use pgstead_api::Code;
use pgstead_api::Page;
use pgstead_api::links::LinkView;
use pgstead_api::view::{ClusterView, FollowerView, OperationView, StandbyView, UpgradeView};

struct Row {
    title: String,
    state: (Tone, String),
    /// The API's phrases, each shown as a sentence.
    details: Vec<String>,
    percent: Option<u64>,
    left_ms: Option<u64>,
}

impl Row {
    fn new(title: String, tone: Tone, state: &str) -> Self {
        Self { title, state: (tone, state.to_string()), details: Vec::new(), percent: None, left_ms: None }
    }

    fn with(mut self, details: impl IntoIterator<Item = String>) -> Self {
        self.details.extend(details);
        self
    }
}

pub(super) async fn card(visit: &Visit, cluster: &ClusterView) -> Markup {
    let [of_upgrade, of_followers] = ["/upgrade", "/followers"].map(|resource| api_path(&cluster.name, resource, &[]));
    let (upgrade, links, followers) = tokio::join!(
        visit.get::<UpgradeView>(&of_upgrade),
        read_links(visit, &cluster.name),
        visit.get::<Vec<FollowerView>>(&of_followers)
    );
    let mut rows = Vec::from_iter(cluster.standby.as_ref().and_then(|standby| source_row(cluster, standby)));
    rows.extend(cluster.imported.iter().filter(|_| cluster.standby.is_none()).map(|import| {
        Row::new(format!("Import from {}", import.hosts), Tone::Good, "Promoted")
            .with(["the former source is watched until the import is finished".to_string()])
    }));
    rows.extend(upgrade.iter().filter_map(upgrade_row));
    rows.extend(links.iter().flatten().map(link_row));
    rows.extend(followers.iter().flatten().map(follower_row));
    let unread = [upgrade.err(), links.err(), followers.err()].into_iter().flatten();
    let unread = Vec::from_iter(unread.filter(|why| why.code() != Some(Code::NotFound)));
    html! {
        @if !rows.is_empty() || !unread.is_empty() {
            (Card::new("Moving data").id("moving").body(html! {
                @if !rows.is_empty() { (scrolling("Moving data", table(&rows))) }
                @for why in &unread { (why) }
            }))
        }
    }
}

/// The current step of the cluster's operation, such as a minor upgrade.
pub(super) async fn read_progress(visit: &Visit, cluster: &Part<ClusterView>) -> Option<String> {
    let operation = cluster.as_ref().ok()?.operation?;
    visit.get::<OperationView>(&format!("/v1/operations/{operation}")).await.ok()?.progress
}

/// Only a token for the whole deployment may read links.
async fn read_links(visit: &Visit, cluster: &str) -> Part<Vec<LinkView>> {
    if visit.who.clusters.is_some() {
        return Ok(Vec::new());
    }
    let all = visit.get::<Page<LinkView>>("/v1/links?limit=1000").await?.items;
    Ok(all.into_iter().filter(|link| link.from == cluster || link.to == cluster).collect())
}

fn table(rows: &[Row]) -> Markup {
    html! {
        table.table {
            thead { tr { th { "What" } th { "State" } th { "Progress" } } }
            tbody {
                @for row in rows {
                    tr {
                        td.wraps { (row.title) }
                        td { (badge(row.state.0, &row.state.1)) }
                        td.wraps {
                            @if let Some(percent) = row.percent { (gauge(Tone::Info, percent, &format!("{percent} %"))) " " }
                            @if let Some(left_ms) = row.left_ms { "About " (units::age(left_ms)) " left. " }
                            @for detail in &row.details { (prose(&sentence(detail))) " " }
                        }
                    }
                }
            }
        }
    }
}

fn behind(lag_bytes: Option<u64>) -> Option<String> {
    lag_bytes.map(
        |lag| if lag == 0 { "it has caught up".to_string() } else { format!("it is {} behind", units::bytes(lag)) },
    )
}

fn source_row(cluster: &ClusterView, standby: &StandbyView) -> Option<Row> {
    let kind = if cluster.imported.is_some() { "Import from" } else { "Standby of" };
    let title = format!("{kind} {}", standby.source.as_ref()?.replace(',', ", "));
    let head = cluster.members.iter().find(|member| member.id == standby.head.id);
    let working = head.and_then(|head| head.observed.as_ref().filter(|seen| !seen.stale)?.working.as_ref());
    if let Some(copy) = working.filter(|working| working.step == "clone") {
        let row = Row::new(title, if copy.error.is_some() { Tone::Warn } else { Tone::Info }, "Copying");
        return Some(Row {
            percent: copy.percent.map(u64::from),
            left_ms: copy.left_ms(),
            ..row.with(copy.error.clone())
        });
    }
    let (tone, state) = match () {
        () if standby.promotion.is_some() => (Tone::Info, "Promoting"),
        () if standby.problem.is_some() => (Tone::Warn, "No WAL arrives"),
        () if head.is_some_and(|head| head.is_well()) => (Tone::Good, "Following"),
        () => (Tone::Unknown, "Unknown"),
    };
    Some(Row::new(title, tone, state).with(standby.problem.clone()).with(behind(standby.lag_bytes)))
}

/// A successful upgrade is shown for as long as its old cluster or its fork is kept.
fn upgrade_row(upgrade: &UpgradeView) -> Option<Row> {
    let title = format!("Postgres {} to {}", upgrade.from, upgrade.to);
    let pause = |words: &str, ms: Option<u64>| ms.map(|ms| format!("{words} {}", units::duration(ms)));
    let expected = pause("the expected pause is", upgrade.expected_pause_ms);
    Some(match (&upgrade.progress, &upgrade.failure, &upgrade.fork) {
        (Some(step), ..) => {
            let row = Row::new(title, Tone::Info, if upgrade.rehearsing { "Rehearsing" } else { "Under way" });
            Row { left_ms: upgrade.time_left_ms, ..row.with([step.clone()]).with(expected) }
        }
        (None, Some(why), _) => Row::new(title, Tone::Plain, "Abandoned").with([why.clone()]),
        (None, None, Some(fork)) => Row::new(title, Tone::Good, "Rehearsed")
            .with(expected)
            .with([format!("the upgraded fork is {}", fork.name)]),
        (None, None, None) => Row::new(title, Tone::Good, "Done")
            .with(pause("Writes paused for", upgrade.pause_ms))
            .with([format!("the former cluster is kept as {}", upgrade.kept.as_ref()?.name)])
            .with(upgrade.to_do.iter().map(|work| format!("To do: {work}"))),
    })
}

fn link_row(link: &LinkView) -> Row {
    let (progress, joint) = (&link.progress, if link.kind == "two_way" { "and" } else { "to" });
    let title = format!("Link {}: {} {joint} {}", link.name, link.from, link.to);
    let differing = (!link.differing.is_empty()).then(|| format!("These tables differ: {}", link.differing.join(", ")));
    let troubles = Vec::from_iter([progress.problem.clone(), link.failure.clone(), differing].into_iter().flatten());
    let tone = match link.state.as_str() {
        _ if !troubles.is_empty() => Tone::Warn,
        "following" | "promoted" if link.streams && progress.lag_bytes.is_none() => Tone::Unknown,
        "following" | "promoted" => Tone::Good,
        _ => Tone::Info,
    };
    let (initial, rest) = link.state.split_at_checked(1).unwrap_or_default();
    let row = Row::new(title, tone, &(initial.to_uppercase() + rest)).with(troubles);
    if link.state != "copying" {
        return row.with(behind(progress.lag_bytes.filter(|_| progress.problem.is_none())));
    }
    let share = progress
        .copied_bytes
        .zip(progress.size_bytes)
        .and_then(|(done, all)| done.saturating_mul(100).checked_div(all));
    let tables =
        progress.tables_ready.zip(progress.tables).map(|(ready, all)| format!("{ready} of {all} tables are ready"));
    Row { percent: share.map(|percent| percent.min(99)), left_ms: progress.left_ms, ..row.with(tables) }
}

fn follower_row(follower: &FollowerView) -> Row {
    let title = format!("Follower {}", follower.name);
    let retained = follower.retained_bytes.map(|bytes| format!("Members retain {} of WAL for it", units::bytes(bytes)));
    match (&follower.member, follower.seal) {
        (_, Some(_)) => Row::new(title, Tone::Info, "Successor")
            .with(behind(follower.lag_bytes))
            .with(["Only this follower may take the writes".to_string()]),
        (Some(member), None) => Row::new(title, Tone::Good, "Streaming")
            .with([format!("it streams from {member}")])
            .with(behind(follower.lag_bytes)),
        (None, None) => Row::new(title, Tone::Plain, "Disconnected").with(retained),
    }
}
